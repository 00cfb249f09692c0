package fencedlock

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
)

// MaxResources is the most distinct resources that one call can acquire.
const MaxResources = 10_000

// AcquireMany is [Locker.Acquire] for several resources: it returns with all of them, or
// with none. Duplicates are ignored. An empty list, a bad name and more than
// [MaxResources] are an [ErrInvalidArgument] before anything is sent.
//
// It asks for up to 256 locks in one round trip, and they may be on different servers. If one
// is held, it gives back the others and waits for that one, so a busy resource does not block
// the rest. After three such waits it keeps some locks while it waits, so that smaller sets
// cannot starve it. Two calls never deadlock. A lock that is lost during a wait is taken again.
//
// opts apply to each lock. MaxHold and KeepFor count from when the set is complete. Only then
// do the stores claim, up to 128 fences at once. Hooks are called for each lock, but AcquireFailed
// only for the lock that failed.
func (l *Locker) AcquireMany(ctx context.Context, resources []string, opts *AcquireOptions) (*LockSet, error) {
	return l.acquireMany(ctx, resources, opts, waitForLock)
}

// TryAcquireMany is AcquireMany without the wait: if any resource is held, it gives back the
// others and returns that one's *[HeldError]. Two calls for the same resources at the same
// moment may both be refused.
func (l *Locker) TryAcquireMany(ctx context.Context, resources []string, opts *AcquireOptions) (*LockSet, error) {
	return l.acquireMany(ctx, resources, opts, noWait)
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
	t := l.workUnder(ctx, set, set.locks[0], func(ctx context.Context) error { return fn(ctx, set.Fences()) })
	return t.err()
}

func (l *Locker) acquireMany(ctx context.Context, resources []string, opts *AcquireOptions, mode waitMode) (*LockSet, error) {
	if len(resources) == 0 {
		return nil, invalid("resources", "is empty")
	}
	distinct := make(map[string]bool)
	for _, resource := range resources {
		if distinct[resource] = true; len(distinct) > MaxResources {
			return nil, invalid("resources", fmt.Sprintf("has more than %d distinct names", MaxResources))
		}
	}
	s, err := l.newSetAcquisition(ctx, slices.Sorted(maps.Keys(distinct)), opts, mode)
	if err == nil {
		err = s.run(ctx)
	}
	if err != nil {
		return nil, err
	}
	return s.lockSet(), nil
}

func (s *setAcquisition) lockSet() *LockSet {
	set := &LockSet{make([]*Lock, len(s.members))}
	for i, a := range s.members {
		set.locks[i], a.lock.set = a.lock, set
	}
	return set
}
