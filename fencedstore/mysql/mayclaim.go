package mysql

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore"
)

// mayClaimInMySQL reports whether a lock has a store that may keep its marks in MySQL. lease may be nil.
func mayClaimInMySQL(lease fencedstore.Lease) bool {
	return lease != nil && slices.ContainsFunc(lease.Stores(), mayLeadToMySQL)
}

// otherStores lists our packages whose stores never keep marks in MySQL. They are matched by name,
// because importing them would link their clients into every program.
var otherStores = []string{"filestore", "memstore", "postgres", "redisstore", "s3compat"}

// mayLeadToMySQL reports whether a claim in store may end up in MySQL. It is true for every unknown
// type, since that type may wrap an SQLStore or call another service.
func mayLeadToMySQL(store fencedstore.Claimer) bool {
	t := reflect.TypeOf(store)
	if t == nil || t.Kind() != reflect.Pointer {
		return true
	}
	name, isOurs := strings.CutPrefix(t.Elem().PkgPath(), reflect.TypeFor[fencedstore.Fence]().PkgPath()+"/")
	return !isOurs || !slices.Contains(otherStores, name)
}

// claimsByHand counts the finished Claim calls that a user made directly, for a lock that lists no
// MySQL store.
//
// A lock without a MySQL store normally has no claim in MySQL, so a transaction skips the extra
// lookup for claims newer than its snapshot. If this counter has changed since BEGIN, a claim may
// exist after all, and the transaction does the lookup.
var claimsByHand atomic.Uint64

func countIfByHand(ctx context.Context, f fencedstore.Fence) {
	if !mayClaimInMySQL(fencedstore.LeaseOf(ctx, f)) {
		// The counter is global, because any two sql.DBs may share a database.
		claimsByHand.Add(1)
	}
}
