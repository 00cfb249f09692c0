// Package onetx connects fencedlock.DoTx with the stores that can run its transaction.
//
// It is internal because its claims can skip the flush to disk, and so can be lost in a crash. That
// is safe for DoTx, where the same crash aborts the only transaction that uses the fence.
package onetx

import "context"

// Run calls fn in an open transaction. It commits if fn returns nil, and rolls back if fn fails or
// panics. Call each Run exactly once.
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
	// ClaimAndBegin claims the fences most recently added to ctx and begins a transaction, in one
	// round trip. The claim does not wait for a flush to disk. On failure, ClaimAndBegin returns
	// nil, and reports nothing to any fencedstore.Observer.
	ClaimAndBegin(ctx context.Context) Run[T]
}

// Store is a database in which DoTx can run a transaction. Embed a [Base] to implement it.
type Store[T any] interface{ txDriver() Driver[T] }

// Base holds a Driver, and adds no exported name to the struct that embeds it.
type Base[T any] struct{ driver Driver[T] }

// NewBase returns a Base for a store to embed, so that [DriverOf] returns d for that store.
func NewBase[T any](d Driver[T]) Base[T] { return Base[T]{d} }

func (b Base[T]) txDriver() Driver[T] { return b.driver }

// DriverOf returns the Driver of s, or nil if s is a zero value.
func DriverOf[T any](s Store[T]) Driver[T] { return s.txDriver() }
