// Package onetx connects fencedlock.DoTx with the stores that can run its transaction.
//
// The package is internal because it can claim without a flush to disk. A crash can undo such a
// claim, so the claim is safe only if nothing but that one transaction can use the fence.
package onetx

import "context"

// Run calls fn, and commits if fn returns nil. If fn fails or panics, Run rolls back. It must be
// called exactly once.
type Run[T any] func(ctx context.Context, fn func(tx T) error) error

// Driver begins transactions of type T. A transaction is guarded by the fences of the context that
// begins it. That context must last until the transaction ends.
type Driver[T any] interface {
	// Claimer returns the database's fencedstore.Claimer, as it would appear in a lock's Stores.
	// The type is any to avoid an import cycle.
	Claimer() any
	// Begin begins a transaction whose fences have been claimed.
	Begin(ctx context.Context) (Run[T], error)
	// CanClaim reports whether ClaimAndBegin is worth trying now.
	CanClaim() bool
	// ClaimAndBegin claims the innermost lock's fences and begins a transaction, in one round trip.
	// The claim does not wait for a flush to disk. On failure, ClaimAndBegin returns nil and
	// notifies no observer.
	ClaimAndBegin(ctx context.Context) Run[T]
}

// Store is implemented by embedding a [Base].
type Store[T any] interface{ txDriver() Driver[T] }

// Base holds a Driver, and adds no exported name to the struct that embeds it.
type Base[T any] struct{ driver Driver[T] }

// NewBase returns a Base for a store to embed, so that [DriverOf] returns d for that store.
func NewBase[T any](d Driver[T]) Base[T] { return Base[T]{d} }

func (b Base[T]) txDriver() Driver[T] { return b.driver }

// DriverOf returns the Driver of s, or nil if s is a zero value.
func DriverOf[T any](s Store[T]) Driver[T] { return s.txDriver() }
