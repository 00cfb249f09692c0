package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/fenced-go/fenced/fencedstore"
)

// LockSet is the locks of one [Locker.AcquireMany]. Each is renewed until it is lost or the
// set is released, so call [LockSet.Release] also after a loss. It is safe for concurrent
// use. A nil or zero LockSet acts as a nil [Lock] does.
type LockSet struct {
	locks []*Lock // sorted by resource
}

func (s *LockSet) check() error {
	if s == nil || len(s.locks) == 0 {
		return errNoLock
	}
	return nil
}

// Fences returns the fences of the locks, sorted by resource, in a new slice.
func (s *LockSet) Fences() []fencedstore.Fence {
	if s == nil {
		return nil
	}
	fences := make([]fencedstore.Fence, len(s.locks))
	for i, k := range s.locks {
		fences[i] = k.fence
	}
	return fences
}

// Err returns nil while all locks are held, a *[LostError] if any was lost, and otherwise
// [ErrReleased]. It sends nothing.
func (s *LockSet) Err() error {
	if err := s.check(); err != nil {
		return err
	}
	var released error
	for _, k := range s.locks {
		switch err := k.Err(); {
		case errors.Is(err, ErrLost):
			return err
		case err != nil:
			released = err
		}
	}
	return released
}

// Context is [Lock.Context] for the set: the context carries all fences, and ends when any
// lock does.
func (s *LockSet) Context(parent context.Context) (context.Context, context.CancelFunc) {
	if s.check() != nil {
		return noLockContext(parent)
	}
	tenures := make([]fencedstore.Tenure, len(s.locks))
	for i, k := range s.locks {
		tenures[i] = k.asTenure()
	}
	ctx, cancel := context.WithCancelCause(fencedstore.WithTenures(parent, tenures...))
	ids := make([]uint64, len(s.locks))
	for i, k := range s.locks {
		ids[i] = k.lease.AddCancel(cancel)
	}
	return ctx, func() {
		cancel(nil)
		for i, k := range s.locks {
			k.lease.RemoveCancel(ids[i])
		}
	}
}

// Release releases every lock as [Lock.Release] does, and joins their errors. It may be
// called again, and then retries the releases that failed.
func (s *LockSet) Release(ctx context.Context) error {
	if err := cmp.Or(checkContext(ctx), s.check()); err != nil {
		return err
	}
	first, errs := make([]bool, len(s.locks)), make([]error, len(s.locks))
	concurrently(s.locks, func(i int, k *Lock) { first[i], errs[i] = k.release(ctx) })
	for i, k := range s.locks {
		if first[i] {
			k.events().released(errs[i]) // hooks run on the caller's goroutine
		}
	}
	if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) == 1 {
		return errs[0]
	}
	return errors.Join(errs...)
}

// Format implements [fmt.Formatter]: every verb prints the fences, without their holders.
func (s *LockSet) Format(w fmt.State, _ rune) { _, _ = fmt.Fprintf(w, "locks with %v", s.Fences()) }

// LogValue implements [slog.LogValuer] by [fencedstore.LogFences].
func (s *LockSet) LogValue() slog.Value { return fencedstore.LogFences(s.Fences()...) }

// maxConcurrent lets the claims and releases of a set share round trips and timeouts.
const maxConcurrent = 128

// concurrently calls fn for every item, and waits for all calls.
func concurrently[T any](items []T, fn func(i int, item T)) {
	var wg sync.WaitGroup
	for first := range min(len(items), maxConcurrent) {
		wg.Go(func() {
			for i := first; i < len(items); i += maxConcurrent {
				fn(i, items[i])
			}
		})
	}
	wg.Wait()
}
