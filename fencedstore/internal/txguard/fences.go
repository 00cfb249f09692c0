// Package txguard decides which fences guard a transaction, and when to check them. It is
// independent of the database and the client.
//
// It uses these terms:
//   - A required fence must have been claimed in the database.
//   - An optional fence is checked only if it was claimed there.
//   - The prologue is a transaction's leading statements that touch no data, such as SET or LOCK
//     TABLE. It may have to run before the guards.
package txguard

import (
	"context"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/bridge"
)

// Fences is the list of fences that guard one transaction.
type Fences struct {
	// All lists the fences, if any. Those that must have been claimed in this database come first.
	All []fencedstore.Fence
	// Optional is the number of optional fences, at the end of All. An optional fence is checked
	// only if it was claimed in this database.
	Optional int
	// Lease is the lease of All[0], or nil. For fences added after BEGIN, it may belong to another
	// of the caller's locks. Stores use it, for example, to choose the transaction's idle timeout.
	Lease fencedstore.Lease

	revision fencedstore.Revision // identifies the context's fences, so that a Tracker can skip an unchanged context
}

// None reports whether there is no fence.
func (fs Fences) None() bool { return len(fs.All) == 0 }

// First returns the first fence, which error messages use to identify the call.
func (fs Fences) First() fencedstore.Fence { return fs.All[0] }

// Required counts the fences that must have been claimed.
func (fs Fences) Required() int { return len(fs.All) - fs.Optional }

// Source picks, from a statement's context, the fences that must guard the open transaction. They
// can differ from those at BEGIN, for example if the caller has since acquired another lock.
type Source func(statement context.Context) Fences

// Database decides which of a context's fences must guard a call to one database.
//
// Each method that returns [Fences] must record them as used, with [bridge.ReportGuard]. Otherwise
// their locks would wrongly warn of an unused fence.
type Database struct {
	Package storekit.Package
	// IsHere reports whether a store is known to use this database. A nil IsHere means false for
	// every store.
	IsHere func(fencedstore.Claimer) bool
	// MayBeHere reports whether a store might use this database, for example because both are
	// Postgres. It may be nil unless [Database.TakenInside] is called.
	MayBeHere func(fencedstore.Claimer) bool
	// ErrSavepoint is the error to return if a rollback to a savepoint would drop a guard.
	ErrSavepoint error
}

func (db Database) claimedHere(t fencedstore.Tenure) bool {
	return t.Lease != nil && db.IsHere != nil && slices.ContainsFunc(t.Lease.Stores(), db.IsHere)
}

// Fences returns the fences in ctx, without validating them, and classifies each as required or
// optional. The two differ if a fence was never claimed in this database: the guard fails on a
// required fence, but skips an optional one.
//
// A fence is required if its lock lists this database as a store, so that a lost claim is detected.
// The innermost lock's fences are also required, unless that lock lists only other stores and an
// outer lock lists this database. All other fences are optional.
func (db Database) Fences(ctx context.Context) Fences {
	revision := fencedstore.RevisionOf(ctx)
	inner, outer := fencedstore.Tenures(ctx)
	outerApplies := slices.ContainsFunc(outer, db.claimedHere)
	fs := Fences{revision: revision}
	var optional []fencedstore.Fence
	for i, t := range append(inner, outer...) {
		requiredAsInner := i < len(inner) && (t.Lease == nil || !outerApplies)
		if requiredAsInner || db.claimedHere(t) {
			if fs.None() {
				fs.Lease = t.Lease
			}
			fs.All = append(fs.All, t.Fence)
		} else {
			optional = append(optional, t.Fence)
		}
	}
	fs.All = append(fs.All, optional...)
	fs.Optional = len(optional)
	bridge.ReportGuard(fs.All...)
	return fs
}

// TakenInside returns a [Source] that picks up only locks that are acquired after BEGIN and might
// use this database. Call it with the transaction's context, just before BEGIN.
func (db Database) TakenInside(ctx context.Context) Source {
	began := bridge.Now()
	return func(statement context.Context) Fences {
		if statement.Err() != nil { // a canceled statement is never sent, so it needs no guard
			return Fences{}
		}
		fs := Fences{revision: fencedstore.RevisionOf(statement)}
		var optional []fencedstore.Fence
		for _, t := range slices.Concat(fencedstore.Tenures(statement)) {
			// Skip locks from before BEGIN. The caller of InTx has already chosen among those, by
			// passing fences as arguments.
			earlier := bridge.AcquiredBefore(t.Lease, began) || fencedstore.LeaseOf(ctx, t.Fence) != nil
			switch {
			case earlier, t.Lease == nil, t.Lease.Released():
			case db.claimedHere(t):
				fs.All = append(fs.All, t.Fence)
				fs.Lease = t.Lease
			case slices.ContainsFunc(t.Lease.Stores(), db.MayBeHere):
				optional = append(optional, t.Fence)
				fs.Lease = t.Lease
			}
		}
		fs.All = append(fs.All, optional...)
		fs.Optional = len(optional)
		bridge.ReportGuard(fs.All...)
		return fs
	}
}

// Given returns the Fences for a call such as InTx, which takes its fences as arguments. The given
// fences must have been claimed in this database. If ctx carries one of them, the other locks in
// ctx, such as an enclosing lock, guard the call too.
func (db Database) Given(ctx context.Context, given ...fencedstore.Fence) Fences {
	fs := Fences{All: given, Lease: fencedstore.LeaseOf(ctx, given[0]), revision: fencedstore.RevisionOf(ctx)}
	required, optional := db.Others(ctx, given...)
	if len(required)+len(optional) > 0 {
		fs.All = slices.Concat(given, required, optional)
		fs.Optional = len(optional)
	}
	bridge.ReportGuard(fs.All...)
	return fs
}

// Others returns the fences of the other locks in ctx, besides the given ones. A fence is required
// if its lock is known to use this database, and otherwise optional.
func (db Database) Others(ctx context.Context, given ...fencedstore.Fence) (required, optional []fencedstore.Fence) {
	inner, outer := fencedstore.Tenures(ctx)
	if len(inner)+len(outer) < 2 {
		return nil, nil
	}
	byResource := make(map[string]fencedstore.Fence, len(given))
	for _, f := range given {
		byResource[f.Resource] = f
	}
	carried := false
	for _, t := range append(inner, outer...) {
		switch f, isGiven := byResource[t.Fence.Resource]; {
		case isGiven:
			if f == t.Fence {
				carried = true
			}
		case db.claimedHere(t):
			required = append(required, t.Fence)
		default:
			optional = append(optional, t.Fence)
		}
	}
	// If ctx carries none of the given fences, assume that its locks are unrelated to this call.
	if !carried {
		return nil, nil
	}
	return required, optional
}

// LeaseOver reports whether the lease of ctx is known to be over, so that a successor may have
// evicted the holder.
func LeaseOver(ctx context.Context) bool {
	left, known := fencedstore.Remaining(ctx)
	return known && left <= 0
}
