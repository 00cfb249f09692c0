package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
)

// MaxResources is the most distinct resources that one call can acquire.
const MaxResources = 1000

// AcquireMany is [Locker.Acquire] for several resources: it returns with all of them, or
// with none. Duplicates are ignored. An empty list, a bad name and more than
// [MaxResources] are an [ErrInvalidArgument] before anything is sent.
//
// The locks are taken one by one in the byte order of their names, so two calls never
// deadlock, and the resources may be on different servers. While the call waits for one
// lock it holds the earlier ones; if it loses one of those, it returns [ErrLost]. Stores
// claim only when all are held. opts apply to each lock, but KeepFor not to those of a
// failed call. Hooks are called for each lock, AcquireFailed for the one that failed.
func (l *Locker) AcquireMany(ctx context.Context, resources []string, opts *AcquireOptions) (*LockSet, error) {
	return l.acquireMany(ctx, resources, opts, true)
}

// DoMany is [Locker.Do] for several resources, which it acquires as [Locker.AcquireMany]
// does. fn gets their fences, sorted by resource, and a context that carries all of them
// and ends when any lock is lost.
func (l *Locker) DoMany(ctx context.Context, resources []string, opts *AcquireOptions, fn func(ctx context.Context, fences []fencedstore.Fence) error) error {
	return l.runMany(ctx, resources, opts, true, fn)
}

// TryDoMany is DoMany without the wait: if any resource is held, it gives back the others
// and returns that one's *[HeldError], and fn is not called.
func (l *Locker) TryDoMany(ctx context.Context, resources []string, opts *AcquireOptions, fn func(ctx context.Context, fences []fencedstore.Fence) error) error {
	return l.runMany(ctx, resources, opts, false, fn)
}

func (l *Locker) runMany(ctx context.Context, resources []string, opts *AcquireOptions, wait bool, fn func(ctx context.Context, fences []fencedstore.Fence) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	set, err := l.acquireMany(ctx, resources, opts, wait)
	if err != nil {
		return err
	}
	t := l.workUnder(ctx, set, set.locks[0].fence, func(ctx context.Context) error { return fn(ctx, set.Fences()) })
	return t.err()
}

func (l *Locker) acquireMany(ctx context.Context, resources []string, opts *AcquireOptions, wait bool) (*LockSet, error) {
	locks, err := l.prepareMany(ctx, resources, opts, wait)
	if err != nil {
		return nil, err
	}
	a := &setAcquisition{locker: l, locks: locks}
	settled := false
	defer func() { // a hook or a store may panic
		for _, k := range locks[:a.started] {
			l.unlessSettled(k, &settled)
		}
	}()
	began := l.now()
	if failed, err := a.take(ctx, wait); err != nil {
		settled = true
		err = a.undo(ctx, failed, err)
		failed.tellAcquireFailed(err)
		return nil, err
	}
	for _, k := range locks {
		k.tellAcquired(Acquisition{Waited: l.now().mono - began.mono, Attempts: k.attempts})
	}
	settled = true
	return &LockSet{locks}, nil
}

// prepareMany checks the arguments, and returns the locks in the order to take them in.
func (l *Locker) prepareMany(ctx context.Context, resources []string, opts *AcquireOptions, wait bool) ([]*Lock, error) {
	if len(resources) == 0 {
		return nil, invalid("resources", "is empty")
	}
	distinct := make(map[string]bool)
	for _, resource := range resources {
		if distinct[resource] = true; len(distinct) > MaxResources {
			return nil, invalid("resources", fmt.Sprintf("has more than %d distinct names", MaxResources))
		}
	}
	locks := make([]*Lock, 0, len(distinct))
	for _, resource := range slices.Sorted(maps.Keys(distinct)) {
		k, err := l.prepare(ctx, resource, opts)
		if err == nil && wait {
			err = l.checkReentry(ctx, k)
		}
		if err != nil {
			return nil, err
		}
		locks = append(locks, k)
	}
	return locks, nil
}

// setAcquisition is an AcquireMany in progress.
type setAcquisition struct {
	locker  *Locker
	locks   []*Lock
	started int // how many of locks were requested
}

// take obtains and claims all locks. With an error, only failed has been given back.
func (a *setAcquisition) take(ctx context.Context, wait bool) (failed *Lock, err error) {
	l := a.locker
	ctx, cancel := context.WithCancelCause(ctx) // ends when an obtained lock is lost
	defer cancel(nil)
	for _, k := range a.locks {
		a.started++
		if err := l.obtainWaiting(ctx, k, wait); err != nil {
			return k, err
		}
		k.addCancel(cancel)
	}
	for _, k := range a.locks {
		if err := l.secure(ctx, k); err != nil {
			return k, err
		}
	}
	if lost := l.enableHooks(a.locks...); lost != nil {
		return lost, l.discard(ctx, lost, lost.Err())
	}
	return nil, nil
}

// undo gives back the other locks after failed has failed with err, and returns the
// call's error.
func (a *setAcquisition) undo(ctx context.Context, failed *Lock, err error) error {
	held := slices.DeleteFunc(slices.Clone(a.locks[:a.started]), func(k *Lock) bool { return k == failed })
	if lost := (&LockSet{held}).Err(); lost != nil && ctx.Err() == nil && !errors.Is(err, fencedstore.ErrUnknownOutcome) {
		err = lost // not the cancellation that it caused
	}
	errs := make([]error, len(held))
	concurrently(held, func(i int, k *Lock) {
		_, errs[i] = k.release(ctx)
	})
	for i, e := range errs {
		if e != nil && !errors.Is(e, ErrLost) {
			return fmt.Errorf("%w; %q may stay locked for %v: %w", err, held[i].fence.Resource, held[i].terms.ttl, fencedstore.ErrUnknownOutcome)
		}
	}
	return err
}
