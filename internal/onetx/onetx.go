// Package onetx connects fencedlock.DoTx with the stores that can run its transaction. It is
// internal because a claim that is not flushed is safe only with a fence that nobody can use again.
package onetx

import "context"

// Run calls fn, and commits if fn returns nil. Otherwise, also after a panic, it rolls back. It
// must be called exactly once.
type Run[T any] func(ctx context.Context, fn func(tx T) error) error

// Driver begins transactions of type T. The fences of ctx guard them, and ctx must last until they end.
type Driver[T any] interface {
	// Claimer returns the fencedstore.Claimer that stands for the database in a lock's stores.
	Claimer() any
	// Begin begins a transaction whose fences have been claimed.
	Begin(ctx context.Context) (Run[T], error)
	// CanClaim reports whether ClaimAndBegin is worth trying now.
	CanClaim() bool
	// ClaimAndBegin first claims the inner fences of ctx, in the same round trip and without a
	// flush. It returns nil if that fails, and tells no observer.
	ClaimAndBegin(ctx context.Context) Run[T]
}

// Store is implemented by embedding a [Base].
type Store[T any] interface{ txDriver() Driver[T] }

// Base holds a Driver, and adds no exported name to the struct that embeds it.
type Base[T any] struct{ driver Driver[T] }

// NewBase returns the Base of d.
func NewBase[T any](d Driver[T]) Base[T] { return Base[T]{d} }

func (b Base[T]) txDriver() Driver[T] { return b.driver }

// DriverOf returns the Driver of s, or nil if s is a zero value.
func DriverOf[T any](s Store[T]) Driver[T] { return s.txDriver() }
