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
		if pass(backend.RecheckAfter); err != nil || m.Live() != 0 {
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
