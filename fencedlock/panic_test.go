package fencedlock

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
)

func recovers(fn func()) (panicked bool) {
	defer func() { panicked = recover() != nil }()
	fn()
	return false
}

// When a hook panics, the caller may recover, but it has no Lock to release. So the Locker must not
// leave the lock held.
func TestHookThatPanicsLeavesNoLock(t *testing.T) {
	t.Parallel()
	boom := func() { panic("boom") }
	for name, hooks := range map[string]*Hooks{
		"Acquired":      {Acquired: func(context.Context, fencedstore.Fence, Acquisition) { boom() }},
		"AcquireFailed": {AcquireFailed: func(context.Context, string, error) { boom() }},
		"Contended":     {Contended: func(context.Context, *HeldError) { boom() }},
		"Released":      {Released: func(context.Context, fencedstore.Fence, time.Duration) { boom() }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := backendtest.NewMemory()
				l := testLocker(t, m, newSkewed(), &Options{Hooks: hooks})
				other := testLocker(t, m, newSkewed(), nil)
				held := mustAcquire(t, other, "r")
				work := func(context.Context, fencedstore.Fence) error { return nil }
				tried := make(chan bool)
				for range 3 { // these callers share one local queue
					go func() { tried <- recovers(func() { _ = l.Do(t.Context(), "r", nil, work) }) }()
				}
				go func() { tried <- recovers(func() { _ = l.TryDo(t.Context(), "r", nil, work) }) }()
				pass(time.Second)
				if err := held.Release(t.Context()); err != nil {
					t.Error(err)
				}
				panics := 0
				for range 4 {
					if <-tried {
						panics++
					}
				}
				if panics == 0 {
					t.Error("no hook has panicked")
				}
				if err := other.Do(t.Context(), "r", nil, work); err != nil {
					t.Error(err)
				}
				if m.Live() != 0 {
					t.Error("nobody holds the lock, and it is there")
				}
			})
		})
	}
}

type boomer struct{ slog.Handler }

func (boomer) Enabled(context.Context, slog.Level) bool  { return true }
func (boomer) Handle(context.Context, slog.Record) error { panic("boom") }

func TestForcedReleaseWithALogThatPanicsLeavesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		k := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		l := testLocker(t, m, newSkewed(), &Options{Logger: slog.New(boomer{slog.DiscardHandler})})
		if !recovers(func() { _ = l.ForceRelease(t.Context(), "r", k.Fence().ID) }) {
			t.Error("the log has not panicked")
		}
		if m.Live() != 0 {
			t.Error("the operator holds the lock")
		}
	})
}

func TestReleaseInsideItsHookReturns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var k *Lock
		again := errors.New("not called")
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{Hooks: &Hooks{
			Released: func(ctx context.Context, _ fencedstore.Fence, _ time.Duration) { again = k.Release(ctx) },
		}})
		k = mustAcquire(t, l, "r")
		if err := k.Release(t.Context()); err != nil || again != nil {
			t.Errorf("Release = %v, and %v inside its hook; want no error from either", err, again)
		}
	})
}

// A hook or a store may call runtime.Goexit, as t.FailNow does. Renewals must go on, and the
// unfinished claim must count as failed.
func TestCallbackThatEndsItsGoroutineHarmsNobody(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var renewed atomic.Int64
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{Hooks: &Hooks{
			Renewed: func(context.Context, fencedstore.Fence, time.Duration) {
				renewed.Add(1)
				runtime.Goexit()
			},
		}})
		k := mustAcquire(t, l, "r")
		pass(20 * DefaultTTL / 3)
		if n := renewed.Load(); n < 15 {
			t.Errorf("the hook was called %d times", n)
		}
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}

		ends := &claims{claim: func(context.Context, fencedstore.Fence) error {
			runtime.Goexit()
			return nil
		}}
		if _, err := l.Acquire(t.Context(), "r", &AcquireOptions{Stores: []fencedstore.Claimer{&claims{}, ends}}); err == nil {
			t.Error("a store that has not returned has claimed")
		}
	})
}

// A claim hangs, as on a dead database connection. Without ClaimTimeout, the Locker would keep
// renewing the lock and block all other callers.
func TestClaimThatHangsEndsTheAcquire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		silent := &claims{claim: func(ctx context.Context, _ fencedstore.Fence) error {
			<-ctx.Done()
			return ctx.Err()
		}}
		l := testLocker(t, m, newSkewed(), &Options{Stores: []fencedstore.Claimer{silent}})
		began := time.Now()
		_, err := l.Acquire(t.Context(), "r", nil)
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "ClaimTimeout") || errors.Is(err, ErrLost) {
			t.Errorf("got %v, want a context.DeadlineExceeded that names ClaimTimeout, and not ErrLost", err)
		}
		if took := time.Since(began); took != DefaultClaimTimeout {
			t.Errorf("Acquire took %v, want %v", took, DefaultClaimTimeout)
		}
		if m.Live() != 0 {
			t.Error("nobody holds the lock, and it is there")
		}
	})
}

// A signal handler and main may both call Close, and main then closes the Redis client. So the
// second Close must not return before the locks are released.
func TestSecondCloseWaitsForTheFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), nil)
		mustAcquire(t, l, "r")
		m.Fault(func(context.Context, *backendtest.Call) error { pass(time.Second); return nil })
		first := make(chan error)
		go func() { first <- l.Close() }()
		synctest.Wait()
		if err := l.Close(); err != nil || m.Live() != 0 {
			t.Errorf("Close = %v with %d locks left, want no error and 0 locks", err, m.Live())
		}
		if err := <-first; err != nil {
			t.Error(err)
		}
	})
}

func faultyClaim(context.Context, fencedstore.Fence) error { panic(errors.ErrUnsupported) }

func TestStackOfAStoreThatPanicsIsLogged(t *testing.T) {
	t.Parallel()
	faulty := &claims{claim: faultyClaim}
	for name, c := range map[string]struct {
		names  []string
		stores []fencedstore.Claimer
	}{
		"second store": {numbered(1), []fencedstore.Claimer{&claims{}, faulty}},
		"set":          {numbered(10), []fencedstore.Claimer{faulty}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var log warningLog
			l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{Stores: c.stores, Logger: log.logger()})
			defer func() {
				if got := recover(); got != any(errors.ErrUnsupported) {
					t.Errorf("got the panic %v, want the store's value", got)
				}
				if got := log.count("faultyClaim"); got != 1 {
					t.Errorf("the log names the function %d times, want once", got)
				}
			}()
			_ = l.DoMany(t.Context(), c.names, nil, noWorkOnSet)
		})
	}
}
