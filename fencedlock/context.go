package fencedlock

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// Context returns a context for work under the lock: a child of parent that carries the
// fence beside those of parent (see [fencedstore.Tenures]) and ends with the lock. Its
// cause is then the *[LostError], or [ErrReleased]. When parent ends first, the
// cause is parent's. Call cancel when the work is done, to free what the
// context holds; the lock stays. A lock can have any number of contexts.
func (k *Lock) Context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(fencedstore.WithTenures(parent, k.asTenure()))
	id := k.addCancel(cancel)
	return ctx, func() {
		cancel(nil)
		k.removeCancel(id)
	}
}

// addCancel has cancel called when the lock ends, at once if it has ended.
func (k *Lock) addCancel(cancel context.CancelCauseFunc) (id uint64) {
	_, _ = k.refresh()
	s := &k.l.scheduler
	s.Lock()
	defer s.Unlock()
	if k.err != nil {
		cancel(k.err)
		return 0
	}
	if k.contexts == nil {
		k.contexts = make(map[uint64]context.CancelCauseFunc, 1)
	}
	k.contextN++
	k.contexts[k.contextN] = cancel
	return k.contextN
}

func (k *Lock) removeCancel(id uint64) {
	s := &k.l.scheduler
	s.Lock()
	defer s.Unlock()
	delete(k.contexts, id)
}

func (k *Lock) cancelContexts() {
	s := &k.l.scheduler
	s.Lock()
	contexts := k.contexts
	k.contexts = nil // none is added after the end
	s.Unlock()
	for _, cancel := range contexts {
		cancel(k.err)
	}
}

func (k *Lock) asTenure() fencedstore.Tenure {
	return fencedstore.Tenure{Fence: k.fence, Lease: lockLease{k}}
}

// lockLease is a Lock as stores see it.
type lockLease struct{ lock *Lock }

// Remaining implements fencedstore.Lease.
func (l lockLease) Remaining() time.Duration { return l.lock.Remaining() }

// Released implements fencedstore.Lease.
func (l lockLease) Released() bool { return errors.Is(l.lock.Err(), ErrReleased) }

// Stores implements fencedstore.Lease.
func (l lockLease) Stores() []fencedstore.Claimer { return l.lock.terms.stores }

// heldBy returns the lock on resource that ctx carries, or nil if none is held.
func heldBy(ctx context.Context, resource string) *Lock {
	for _, t := range slices.Concat(fencedstore.Tenures(ctx)) {
		if l, ok := t.Lease.(lockLease); ok && t.Fence.Resource == resource && l.lock.Err() == nil {
			return l.lock
		}
	}
	return nil
}

// checkReentry returns a *ReentrantError if ctx holds the lock that k is about to wait for.
func (l *Locker) checkReentry(ctx context.Context, k *Lock) error {
	if own := heldBy(ctx, k.fence.Resource); own != nil && l.blockedBy(ctx, own) {
		return &ReentrantError{Fence: own.fence}
	}
	return nil
}

// blockedBy reports whether k holds its resource in this Locker's Redis. Only Redis can
// tell: k may be another Locker's, or lost without its holder knowing yet.
func (l *Locker) blockedBy(ctx context.Context, k *Lock) bool {
	status, err := l.Inspect(ctx, k.fence.Resource)
	if err != nil {
		return k.l == l
	}
	s := &k.l.scheduler
	s.Lock()
	defer s.Unlock()
	// After a hand-off within a Locker, Redis still has the fence of the first holder.
	isK := func(id int64) bool { return k.inRedis() == lockValue(k.ask.holder, id, k.ask.label) }
	if status.Held {
		return isK(status.FenceID)
	}
	return slices.ContainsFunc(status.Nodes, func(n NodeStatus) bool { return isK(n.FenceID) })
}
