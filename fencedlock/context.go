package fencedlock

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// Context returns a child of parent for work under the lock. It carries the lock's fence in
// addition to those of parent (see [fencedstore.Tenures]), and ends when the lock does. Its cause
// is then the *[LostError] or [ErrReleased]; if parent ends first, it is parent's cause.
//
// Call the returned function when the work is done. That frees the context, and does not release
// the lock. A lock can have any number of contexts.
func (k *Lock) Context(parent context.Context) (context.Context, context.CancelFunc) {
	if k.check() != nil {
		return noLockContext(parent)
	}
	return k.bind(k.events().working(parent))
}

// bind is Context without the Working hook.
func (k *Lock) bind(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(fencedstore.WithTenures(parent, k.asTenure()))
	id := k.lease.AddCancel(cancel)
	return ctx, func() {
		cancel(nil)
		k.lease.RemoveCancel(id)
	}
}

// noLockContext is the context of a lock that was never acquired.
func noLockContext(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	cancel(errNoLock)
	return ctx, func() {}
}

func (k *Lock) asTenure() fencedstore.Tenure {
	return fencedstore.Tenure{Fence: k.fence, Lease: lockLease{k}}
}

// lockLease is a Lock as stores see it.
type lockLease struct{ lock *Lock }

// Remaining implements fencedstore.Lease.
func (l lockLease) Remaining() time.Duration { return l.lock.Remaining() }

// Released implements fencedstore.Lease. The work of a hand-over still belongs to the lock.
func (l lockLease) Released() bool {
	return errors.Is(l.lock.Err(), ErrReleased) && !l.lock.handingOver.Load()
}

// Stores implements fencedstore.Lease.
func (l lockLease) Stores() []fencedstore.Claimer { return l.lock.stores }

// checkReentry returns a *ReentrantError if ctx holds any of the sorted resources.
func (l *Locker) checkReentry(ctx context.Context, resources ...string) error {
	for _, t := range slices.Concat(fencedstore.Tenures(ctx)) {
		own, isLock := t.Lease.(lockLease)
		_, wanted := slices.BinarySearch(resources, t.Fence.Resource)
		if isLock && wanted && own.lock.Err() == nil && l.blockedBy(ctx, own.lock) {
			return &ReentrantError{Fence: own.lock.fence}
		}
	}
	return nil
}

// blockedBy reports whether k holds its resource in this Locker's Redis. Only Redis can
// tell: k may be another Locker's, or lost without its holder knowing yet.
func (l *Locker) blockedBy(ctx context.Context, k *Lock) bool {
	status, err := l.Inspect(ctx, k.fence.Resource)
	if err != nil {
		return k.locker == l
	}
	id := k.lease.Ref().FenceID
	if status.Held {
		return status.FenceID == id
	}
	return slices.ContainsFunc(status.Nodes, func(n NodeStatus) bool { return n.FenceID == id })
}
