package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestDoHoldsTheLockUntilTheFunctionReturns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl})
		ctx, cancel := context.WithCancel(t.Context())
		err := l.Do(ctx, "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
			if got, err := fencedstore.FromContext(ctx); err != nil || got != f {
				t.Errorf("context carries %v, %v", got, err)
			}
			cancel()
			<-ctx.Done()
			pass(5 * ttl) // shutting down takes a while
			if m.Live() != 1 {
				t.Error("the lock was given up while the work went on")
			}
			return nil
		})
		if err != nil || m.Live() != 0 {
			t.Errorf("Do: %v, %d locks left", err, m.Live())
		}
	})
}

func TestDoReportsALockLostUnderTheFunction(t *testing.T) {
	t.Parallel()
	failed := errors.New("failed")
	for name, result := range map[string]error{"nil": nil, "error": failed} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := backendtest.NewMemory()
				l := testLocker(t, m, newSkewed(), &Options{TTL: 900 * time.Millisecond})
				start := time.Now()
				var noticed time.Duration
				err := l.Do(t.Context(), "r", nil, func(ctx context.Context, _ fencedstore.Fence) error {
					m.Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
					<-ctx.Done()
					noticed = time.Since(start)
					pass(time.Second) // keep working after the context has ended
					m.Fault(nil)
					return result
				})
				if lostReason(t, err) != RenewFailed || result != nil && !errors.Is(err, result) {
					t.Errorf("Do: %v", err)
				}
				if want := 900*time.Millisecond - lease.Margin(900*time.Millisecond); noticed > want {
					t.Errorf("noticed after %v, want %v", noticed, want)
				}
			})
		})
	}
}

func TestDoDoesNotRepeatTheLossThatTheFunctionReturned(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl})
		var lost error
		err := l.Do(t.Context(), "r", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			m.Wipe()
			<-ctx.Done()
			lost = fmt.Errorf("stopped: %w", context.Cause(ctx))
			return lost
		})
		if !errors.Is(err, lost) || err.Error() != lost.Error() {
			t.Errorf("got %v, want %v", err, lost)
		}
	})
}

func TestDoReleasesAfterPanicAndGoexit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), nil)
		for name, leave := range map[string]func(){
			"panic":  func() { panic("boom") },
			"goexit": runtime.Goexit,
		} {
			var wg sync.WaitGroup
			var recovered any
			wg.Go(func() {
				defer func() { recovered = recover() }()
				_ = l.Do(t.Context(), "r", nil, func(context.Context, fencedstore.Fence) error {
					leave()
					return nil
				})
			})
			wg.Wait()
			if m.Live() != 0 || name == "panic" && recovered != "boom" {
				t.Errorf("%s: %d locks left, recovered %v", name, m.Live(), recovered)
			}
		}
	})
}

// The caller may recover from the panic, as net/http does. It never got a Lock to release, so
// Acquire must clean up.
func TestStoreThatPanicsLeavesNoLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		store := &claims{claim: func(context.Context, fencedstore.Fence) error { panic("boom") }}
		l := testLocker(t, m, newSkewed(), &Options{Stores: []fencedstore.Claimer{store}})
		func() {
			defer func() {
				if recovered := recover(); recovered != "boom" {
					t.Errorf("recovered %v", recovered)
				}
			}()
			_, _ = l.Acquire(t.Context(), "r", nil)
		}()
		if m.Live() != 0 {
			t.Error("the lock is there")
		}
		store.claim = nil
		k := mustAcquire(t, l, "r")
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestDoCallsNothingWithoutALock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		refuse := &claims{claim: func(context.Context, fencedstore.Fence) error { return errors.New("no") }}
		l := testLocker(t, m, newSkewed(), nil)
		fn := func(context.Context, fencedstore.Fence) error {
			t.Error("fn was called")
			return nil
		}
		if err := l.Do(t.Context(), "r", &AcquireOptions{Stores: []fencedstore.Claimer{refuse}}, fn); err == nil {
			t.Error("a refused claim is no error")
		}
		for _, do := range []func(context.Context, string, *AcquireOptions, func(context.Context, fencedstore.Fence) error) error{l.Do, l.TryDo} {
			if err := do(t.Context(), "r", nil, nil); !errors.Is(err, ErrInvalidArgument) {
				t.Errorf("no function: %v", err)
			}
		}
		m.Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := l.Do(ctx, "r", nil, fn); !errors.Is(err, ErrUnavailable) {
			t.Errorf("stuck Redis: %v", err)
		}
	})
}

func TestTryDoRunsAJobOnOneReplicaOfMany(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		var ran int
		job := func(context.Context, fencedstore.Fence) error { ran++; return nil }
		opts := &AcquireOptions{KeepFor: time.Minute}
		for replica := range 3 { // each replica starts after the job has finished
			l := testLocker(t, m, newSkewed(), nil)
			err := l.TryDo(t.Context(), "r", opts, job)
			if replica == 0 && err != nil || replica > 0 && !errors.Is(err, ErrHeld) {
				t.Errorf("replica %d: %v", replica, err)
			}
			pass(time.Second)
		}
		if ran != 1 {
			t.Errorf("the job ran %d times", ran)
		}
		pass(time.Minute)
		if err := testLocker(t, m, newSkewed(), nil).TryDo(t.Context(), "r", opts, job); err != nil || ran != 2 {
			t.Errorf("the next night: %v, ran %d times", err, ran)
		}
	})
}

// The second store claims on a separate goroutine, where an unrecovered panic would crash the
// process.
func TestPanicOfASecondStoreReachesTheCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		second := &claims{claim: func(context.Context, fencedstore.Fence) error { panic("boom") }}
		l := testLocker(t, m, newSkewed(), &Options{Stores: []fencedstore.Claimer{&claims{}, second}})
		for _, names := range [][]string{{"a"}, {"a", "b"}} {
			got := testenv.PanicOf(func() { _, _ = l.AcquireMany(t.Context(), names, nil) })
			if got != "boom" || m.Live() != 0 {
				t.Errorf("%v: got the panic %v and %d locks, want the store's and none", names, got, m.Live())
			}
		}
	})
}
