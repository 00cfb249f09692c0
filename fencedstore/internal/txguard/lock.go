package txguard

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/bridge"
)

// Lock is a fence of a context, with what this process knows about the fence's claims.
type Lock struct {
	fencedstore.Tenure
	db        Database
	origin    bridge.Origin
	hasOrigin bool
}

func (db Database) lock(ctx context.Context, t fencedstore.Tenure) Lock {
	origin, known := bridge.OriginOf(ctx, t)
	return Lock{Tenure: t, db: db, origin: origin, hasOrigin: known}
}

// isHere reports whether the fence is known to have been claimed in the database.
func (l Lock) isHere() bool {
	return l.db.IsHere != nil && slices.ContainsFunc(l.origin.Stores, l.db.IsHere)
}

// MayBeHere is false only if the fence is known not to have been claimed in the database. Otherwise
// a store must ask the database before it skips the fence.
func (l Lock) MayBeHere() bool { return l.mayBeHere(l.origin.ClaimedAt) }

// seemsElsewhere is the opposite of MayBeHere, except that it does not suspect a claim by hand that
// the process has forgotten. It is no reason to skip a fence unread.
func (l Lock) seemsElsewhere() bool { return !l.mayBeHere(bridge.Now()) }

func (l Lock) mayBeHere(since bridge.Moment) bool {
	if !l.hasOrigin || mayLeadTo(l.db.Package, l.origin.Stores) {
		return true
	}
	return claimsByHand.mayHave(claimByHand{l.db.Package, l.Fence}, since)
}

// storePackages lists our packages whose stores keep their marks themselves. They are matched by
// name, because importing them would link their clients into every program.
var storePackages = []string{"filestore", "memstore", "mysql", "postgres", "redisstore", "s3compat"}

// mayLeadTo reports whether a claim at one of stores may end up in a database of pkg. That is true
// of every unknown type, since the type may wrap one of our stores or call another service.
func mayLeadTo(pkg storekit.Package, stores []fencedstore.Claimer) bool {
	return slices.ContainsFunc(stores, func(store fencedstore.Claimer) bool {
		t := reflect.TypeOf(store)
		if t == nil || t.Kind() != reflect.Pointer {
			return true
		}
		name, isOurs := strings.CutPrefix(t.Elem().PkgPath(), storePathPrefix)
		return !isOurs || name == string(pkg) || !slices.Contains(storePackages, name)
	})
}

var storePathPrefix = reflect.TypeFor[fencedstore.Fence]().PkgPath() + "/"

// NoteClaim must be called for each claim at a store of pkg. If the application claims by hand, the
// lock's list of stores no longer proves that the fence was not claimed there.
func NoteClaim(ctx context.Context, pkg storekit.Package, f fencedstore.Fence) {
	lease := fencedstore.LeaseOf(ctx, f)
	if lease == nil || !mayLeadTo(pkg, lease.Stores()) {
		claimsByHand.add(claimByHand{pkg, bridge.CloneFence(f)})
	}
}

// claimsByHand has the latest claims that the stores of their locks do not explain. It is global,
// because any two handles may share a database.
var claimsByHand = claimSet{claims: map[claimByHand]bool{}}

// maxClaimsByHand bounds the memory of claimsByHand.
const maxClaimsByHand = 4096

type claimByHand struct {
	pkg   storekit.Package
	fence fencedstore.Fence
}

type claimSet struct {
	mu        sync.Mutex
	claims    map[claimByHand]bool
	clearedAt bridge.Moment
}

func (s *claimSet) add(c claimByHand) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.claims) >= maxClaimsByHand {
		clear(s.claims)
		s.clearedAt = bridge.Now()
	}
	s.claims[c] = true
}

// mayHave reports whether c is in the set, or may have been cleared since the given moment.
func (s *claimSet) mayHave(c claimByHand, since bridge.Moment) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.claims[c] || since < s.clearedAt
}
