// Package onetx connects fencedlock.DoTx with the stores that can run its transaction.
//
// Claims made through this package can skip the flush to disk, so a crash can lose them. DoTx
// tolerates the loss, because the crash also aborts the only transaction that uses the fence. Other
// callers would not be safe, so the package is internal.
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
	// ClaimAndBegin is the fast path of DoTx. In one round trip, it claims the innermost fences of
	// ctx and begins a transaction. The claim does not wait for a flush to disk.
	//
	// On failure it returns nil without notifying observers, because DoTx falls back to an ordinary
	// claim.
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

type confirmedKey struct{}

// WithConfirmedClaim marks the context of a claim that repeats one which the database has confirmed
// through another store. If the mark is that fence, a store need not make it durable again.
func WithConfirmedClaim(ctx context.Context) context.Context {
	return context.WithValue(ctx, confirmedKey{}, true)
}

// IsConfirmedClaim reports whether ctx comes from [WithConfirmedClaim].
func IsConfirmedClaim(ctx context.Context) bool { return ctx.Value(confirmedKey{}) != nil }
