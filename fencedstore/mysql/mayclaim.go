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

// otherStores are the packages below fencedstore whose stores keep their marks elsewhere. Importing
// them would link their clients into every program.
var otherStores = []string{"filestore", "memstore", "postgres", "redisstore", "s3compat"}

// mayLeadToMySQL is true for every unknown type, which may decorate an SQLStore or call another service.
func mayLeadToMySQL(store fencedstore.Claimer) bool {
	t := reflect.TypeOf(store)
	if t == nil || t.Kind() != reflect.Pointer {
		return true
	}
	name, isOurs := strings.CutPrefix(t.Elem().PkgPath(), reflect.TypeFor[fencedstore.Fence]().PkgPath()+"/")
	return !isOurs || !slices.Contains(otherStores, name)
}

// claimsByHand counts the finished claims of this process that the stores of their locks do not
// explain. It is global, because any two handles may lead to one database.
var claimsByHand atomic.Uint64

func countIfByHand(ctx context.Context, f fencedstore.Fence) {
	if !mayClaimInMySQL(fencedstore.LeaseOf(ctx, f)) {
		claimsByHand.Add(1)
	}
}
