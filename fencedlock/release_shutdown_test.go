package fencedlock

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
)

func TestCloseFreesWhatACancelledAcquireTookAfterItsRelease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), nil)
		ctx, cancel := context.WithCancel(t.Context())
		var late backendtest.Call
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			late = *c
			m.Fault(nil)
			cancel()
			return backend.NoReply(context.Canceled)
		})
		if _, err := l.Acquire(ctx, "r", nil); !errors.Is(err, context.Canceled) {
			t.Fatalf("got %v, want context.Canceled", err)
		}
		time.AfterFunc(backend.RecheckAfter/2, func() { m.Do(t.Context(), &late) })
		err := l.Close()
		pass(backend.RecheckAfter)
		if err != nil || m.Live() != 0 {
			t.Errorf("Close: %v, and %d locks are left", err, m.Live())
		}
	})
}

func TestCloseReportsAReleaseThatIsStillOwed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), nil)
		k := mustAcquire(t, l, "r")
		m.Fault(allDown)
		for _, err := range []error{k.Release(t.Context()), l.Close()} {
			if !errors.Is(err, ErrUnavailable) {
				t.Errorf("got %v, want ErrUnavailable", err)
			}
		}
	})
}

func TestLargestSetIsFreedOverASlowNetwork(t *testing.T) {
	t.Parallel()
	for name, free := range map[string]func(*Locker, *LockSet) error{
		"Close":   func(l *Locker, _ *LockSet) error { return l.Close() },
		"Release": func(_ *Locker, set *LockSet) error { return set.Release(t.Context()) },
	} {
		synctest.Test(t, func(t *testing.T) {
			m := backendtest.NewMemory()
			m.BeforeBatch = func(ctx context.Context, calls []*backendtest.Call) error {
				if calls[0].Op != backendtest.Release {
					return nil
				}
				pass(600 * time.Millisecond)
				if end, _ := ctx.Deadline(); time.Now().After(end) {
					return backendtest.ErrDown
				}
				return nil
			}
			l := testLocker(t, m, newSkewed(), nil)
			set, err := l.AcquireMany(t.Context(), numbered(MaxResources), nil)
			start := time.Now()
			if err = errors.Join(err, free(l, set)); err != nil || m.Live() != 0 || time.Since(start) > 6*time.Second {
				t.Errorf("%s: %v after %v, and %d locks are left", name, err, time.Since(start), m.Live())
			}
		})
	}
}

func TestLockThatExpiresOnlyAfterItsWorkIsNotLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		m.BeforeBatch = func(_ context.Context, calls []*backendtest.Call) error {
			if calls[0].Op == backendtest.Release {
				pass(600 * time.Millisecond)
			}
			return nil
		}
		l := testLocker(t, m, newSkewed(), &Options{TTL: 500 * time.Millisecond})
		if err := errors.Join(l.Do(t.Context(), "r", nil, noWork), l.DoMany(t.Context(), numbered(3), nil, working(0))); err != nil {
			t.Error(err)
		}
	})
}
