package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/fenced-go/fenced/fencedlock/internal/lease"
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
// claim only when all are held, up to 128 fences at once.
// opts apply to each lock, but KeepFor not to those of a
// failed call. Hooks are called for each lock, AcquireFailed for the one that failed.
func (l *Locker) AcquireMany(ctx context.Context, resources []string, opts *AcquireOptions) (*LockSet, error) {
	return l.acquireMany(ctx, resources, opts, waitForLock)
}

// DoMany is [Locker.Do] for several resources, which it acquires as [Locker.AcquireMany]
// does. fn gets their fences, sorted by resource, and a context that carries all of them
// and ends when any lock is lost.
func (l *Locker) DoMany(ctx context.Context, resources []string, opts *AcquireOptions, fn func(ctx context.Context, fences []fencedstore.Fence) error) error {
	return l.runMany(ctx, resources, opts, waitForLock, fn)
}

// TryDoMany is DoMany without the wait: if any resource is held, it gives back the others
// and returns that one's *[HeldError], and fn is not called.
func (l *Locker) TryDoMany(ctx context.Context, resources []string, opts *AcquireOptions, fn func(ctx context.Context, fences []fencedstore.Fence) error) error {
	return l.runMany(ctx, resources, opts, noWait, fn)
}

func (l *Locker) runMany(ctx context.Context, resources []string, opts *AcquireOptions, mode waitMode, fn func(ctx context.Context, fences []fencedstore.Fence) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	set, err := l.acquireMany(ctx, resources, opts, mode)
	if err != nil {
		return err
	}
	t := l.workUnder(ctx, set, set.locks[0].fence, func(ctx context.Context) error { return fn(ctx, set.Fences()) })
	return t.err()
}

func (l *Locker) acquireMany(ctx context.Context, resources []string, opts *AcquireOptions, mode waitMode) (*LockSet, error) {
	s, err := l.newSetAcquisition(ctx, resources, opts, mode)
	if err != nil {
		return nil, err
	}
	for _, a := range s.all {
		a.lock.events().acquiring()
	}
	defer s.releaseOnPanic()
	began := l.now().Mono
	if failed, err := s.run(ctx); err != nil {
		err = s.abort(ctx, failed, err)
		failed.lock.events().acquireFailed(err)
		return nil, err
	}
	for _, a := range s.all {
		a.lock.events().acquired(Acquisition{Waited: l.now().Mono - began, Attempts: a.attempts})
	}
	return &LockSet{s.finish()}, nil
}

// setAcquisition is an AcquireMany in progress.
type setAcquisition struct {
	locker  *Locker
	all     []*acquisition // sorted by resource
	started int            // how many of all were requested
}

// newSetAcquisition checks the arguments.
func (l *Locker) newSetAcquisition(ctx context.Context, resources []string, opts *AcquireOptions, mode waitMode) (*setAcquisition, error) {
	if len(resources) == 0 {
		return nil, invalid("resources", "is empty")
	}
	distinct := make(map[string]bool)
	for _, resource := range resources {
		if distinct[resource] = true; len(distinct) > MaxResources {
			return nil, invalid("resources", fmt.Sprintf("has more than %d distinct names", MaxResources))
		}
	}
	s := &setAcquisition{locker: l}
	resources = slices.Sorted(maps.Keys(distinct))
	for _, resource := range resources {
		a, err := l.newAcquisition(ctx, resource, opts, mode)
		if err != nil {
			return nil, err
		}
		s.all = append(s.all, &a)
	}
	if mode != noWait {
		return s, l.checkReentry(ctx, resources...)
	}
	return s, nil
}

// run takes all locks, and then has the stores claim them.
func (s *setAcquisition) run(ctx context.Context) (failed *acquisition, err error) {
	ctx, cancel := context.WithCancelCause(ctx) // ends when a lock is lost
	defer cancel(nil)
	leases := make([]*lease.Lease, len(s.all))
	for i, a := range s.all {
		s.started++
		if err := a.take(ctx); err != nil {
			return a, err
		}
		leases[i] = a.lock.lease
		leases[i].AddCancel(cancel)
	}
	if failed, err := s.claim(ctx); err != nil {
		return failed, err
	}
	for _, a := range s.all {
		if err := a.topUp(ctx); err != nil {
			return a, err
		}
	}
	if i, err := s.locker.leases.Hold(leases...); err != nil {
		return s.all[i], err
	}
	return nil, nil
}

// claim runs the claims concurrently, so that a store can commit them together. The first
// failure cancels the others. A panic continues on the caller's goroutine.
func (s *setAcquisition) claim(ctx context.Context) (failed *acquisition, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var mu sync.Mutex
	var panicked any
	concurrently(s.all, func(_ int, a *acquisition) {
		result := errUnclaimed
		defer func() {
			mu.Lock()
			defer mu.Unlock()
			if p := recover(); p != nil {
				panicked = p
			}
			if result != nil && err == nil {
				failed, err = a, result
				cancel()
			}
		}()
		result = a.claim(ctx)
	})
	if panicked != nil {
		panic(panicked)
	}
	return failed, err
}

// finish returns the locks that were not aborted. The caller has to release them.
func (s *setAcquisition) finish() (locks []*Lock) {
	for _, a := range s.all[:s.started] {
		if !a.finished {
			a.finished = true
			locks = append(locks, a.lock)
		}
	}
	return locks
}

func (s *setAcquisition) releaseOnPanic() {
	for _, a := range s.all[:s.started] {
		a.releaseOnPanic()
	}
}

// abort gives back all locks after one has failed with err, and returns the call's error.
func (s *setAcquisition) abort(ctx context.Context, failed *acquisition, err error) error {
	err = failed.abort(ctx, err)
	held := s.finish()
	if lost := (&LockSet{held}).Err(); lost != nil && ctx.Err() == nil && !errors.Is(err, fencedstore.ErrUnknownOutcome) {
		err = lost // not the cancellation that it caused
	}
	errs := make([]error, len(held))
	concurrently(held, func(i int, k *Lock) {
		_, errs[i] = k.release(ctx)
	})
	for i, e := range errs {
		if e != nil && !errors.Is(e, ErrLost) {
			return fmt.Errorf("%w; %q may stay locked for %v: %w", err, held[i].fence.Resource, held[i].lease.Terms().TTL, fencedstore.ErrUnknownOutcome)
		}
	}
	return err
}
