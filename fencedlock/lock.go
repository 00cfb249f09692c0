package fencedlock

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedstore"
)

// Lock is one tenure of one resource. It is renewed until it is released or lost. If you never call
// [Lock.Release], it is held until the process ends or Options.MaxHold has passed. It is safe for
// concurrent use.
//
// A failed Acquire returns a nil Lock. A nil or zero Lock behaves as if it had ended with an
// ErrInvalidArgument.
type Lock struct {
	locker *Locker
	lease  *lease.Lease
	fence  fencedstore.Fence // its ID changes while acquiring
	label  string
	set    *LockSet // nil for a single lock
	stores []fencedstore.Claimer
	parent context.Context // whose values hooks and logs see
	// lateAcquire is set if an unanswered request may take the lock again after its release.
	lateAcquire *cleanup.Orphan
	unreported  bool // it stands for a ticket, and calls no hook
	// handingOver is set while the lock's contexts outlast its lease: see [HandOver].
	handingOver atomic.Bool

	releaseMu    sync.Mutex // held during a release; guards the fields below, also those of the rest of a set
	releaseState releaseState
	releaseErr   error // the result, once releaseDone
}

var errNoLock = invalid("lock", "is nil or was not acquired")

// check refuses a nil or zero Lock.
func (k *Lock) check() error {
	if k == nil || k.lease == nil {
		return errNoLock
	}
	return nil
}

// Fence returns the lock's fence. It stays the same after the lock has ended, and stores accept it
// until a successor has claimed.
func (k *Lock) Fence() fencedstore.Fence {
	if k == nil {
		return fencedstore.Fence{}
	}
	return k.fence
}

// Done returns a channel that is closed when the lock ends: lost or released.
func (k *Lock) Done() <-chan struct{} {
	if k.check() != nil {
		done := make(chan struct{})
		close(done)
		return done
	}
	return k.lease.Done()
}

// Err returns nil while the lock is held, a *[LostError] when it was lost, and
// [ErrReleased] when it was released. It looks at the clock and sends nothing.
func (k *Lock) Err() error {
	if err := k.check(); err != nil {
		return err
	}
	return k.lease.Err()
}

// Remaining returns how long the lock lasts if no renewal succeeds. It returns 0 if the lock has
// ended, or if a jump of the clock has put it in doubt. It looks at the clock and sends nothing.
func (k *Lock) Remaining() time.Duration {
	if k.check() != nil {
		return 0
	}
	left, _ := k.lease.Remaining()
	return left
}

// Renew renews the lock for its full TTL now. Locks are renewed automatically;
// Renew is for a holder that wants to be sure of its lock before it does something
// long or expensive. It tries once, within the timeouts of Options, and stops when ctx or the lease
// ends.
//
// It returns nil if Redis confirmed the lock, a *[LostError] if the lock was lost, [ErrReleased]
// after Release, and an [ErrUnavailable] if Redis did not answer. If ctx has ended, the error also
// matches ctx.Err.
func (k *Lock) Renew(ctx context.Context) error {
	if err := cmp.Or(checkContext(ctx), k.Err()); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return joinErrors("renew", k.fence.Resource, contextError(ctx))
	}
	return k.renewError(ctx, k.locker.leases.Renew(ctx, k.lease)[0])
}

// renewError is the result of a renewal for which the backend returned failure, or nil.
func (k *Lock) renewError(ctx context.Context, failure error) error {
	if ended := k.Err(); ended != nil {
		return ended
	}
	err := publicError("renew", k.fence.Resource, failure)
	if err != nil && ctx.Err() != nil {
		return joinErrors("renew", k.fence.Resource, contextError(ctx), err)
	}
	return err
}
