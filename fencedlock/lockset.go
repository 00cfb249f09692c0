package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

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
	parent = s.locks[0].events().working(parent)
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

// Release releases every lock as [Lock.Release] does, 256 in one round trip, and joins their
// errors. It may be called again, and then retries the releases that failed.
func (s *LockSet) Release(ctx context.Context) error {
	if err := cmp.Or(checkContext(ctx), s.check()); err != nil {
		return err
	}
	var errs []error
	for _, r := range s.locks[0].locker.release(ctx, s.locks...) {
		if r.err != nil {
			errs = append(errs, r.err)
		}
	}
	switch len(errs) {
	case 0:
		return nil
	case 1:
		return errs[0]
	}
	return &setError{errs}
}

// setError joins the errors of several locks, and keeps the text short.
type setError struct{ errs []error }

func (e *setError) Error() string {
	const shown = 3
	if len(e.errs) <= shown {
		return errors.Join(e.errs...).Error()
	}
	return fmt.Sprintf("%v\nand %d more locks", errors.Join(e.errs[:shown]...), len(e.errs)-shown)
}

func (e *setError) Unwrap() []error { return e.errs }

// Format implements [fmt.Formatter]: every verb prints the fences, without their holders.
func (s *LockSet) Format(w fmt.State, _ rune) { _, _ = fmt.Fprintf(w, "locks with %v", s.Fences()) }

// LogValue implements [slog.LogValuer] by [fencedstore.LogFences].
func (s *LockSet) LogValue() slog.Value { return fencedstore.LogFences(s.Fences()...) }
