// Package txguard decides which fences guard a transaction. It knows no database and no client.
package txguard

import (
	"context"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
)

// Fences guard one transaction.
type Fences struct {
	// All is empty for a call that has no fence.
	All []fencedstore.Fence
	// Optional counts the last fences of All, which apply only if they were claimed in this
	// database. The first fence is never optional.
	Optional int
}

// One returns the Fences of a call with one fence.
func One(f fencedstore.Fence) Fences { return Fences{All: []fencedstore.Fence{f}} }

// None reports whether there is no fence.
func (fs Fences) None() bool { return len(fs.All) == 0 }

// First returns the fence that names the call in errors.
func (fs Fences) First() fencedstore.Fence { return fs.All[0] }

// Required counts the fences that must have been claimed.
func (fs Fences) Required() int { return len(fs.All) - fs.Optional }

// Database is the database behind a wrapped handle.
type Database struct {
	Package guard.Package
	// IsHere reports whether a store is known to claim in this database.
	IsHere func(fencedstore.Claimer) bool
}

// Fences returns the fences of ctx, unvalidated. An outer fence that was claimed in this database
// is required: a lost claim must not pass for a fence that does not apply.
func (db Database) Fences(ctx context.Context) Fences {
	inner, outer := fencedstore.Tenures(ctx)
	var required, optional []fencedstore.Fence
	for _, t := range inner {
		required = append(required, t.Fence)
	}
	for _, t := range outer {
		if t.Lease != nil && slices.ContainsFunc(t.Lease.Stores(), db.IsHere) {
			required = append(required, t.Fence)
		} else {
			optional = append(optional, t.Fence)
		}
	}
	return Fences{All: append(required, optional...), Optional: len(optional)}
}

// LeaseOver reports whether a successor may have evicted the holder.
func LeaseOver(ctx context.Context) bool {
	left, known := fencedstore.Remaining(ctx)
	return known && left <= 0
}
