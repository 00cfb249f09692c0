package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
)

func TestHooksSeeTheLifeOfALock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		seen := map[string]int{}
		note := func(what string) {
			mu.Lock()
			defer mu.Unlock()
			seen[what]++
		}
		var k *Lock
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Hooks: &Hooks{
			Acquired: func(_ context.Context, f fencedstore.Fence, a Acquisition) {
				if f.Validate() != nil || a != (Acquisition{Attempts: 1}) {
					t.Errorf("acquired %v: %+v", f, a)
				}
				note("acquired")
			},
			Released: func(_ context.Context, _ fencedstore.Fence, held time.Duration) {
				if held != 2*ttl {
					t.Errorf("held for %v", held)
				}
				note("released")
			},
			Lost:    func(_ context.Context, err *LostError) { note("lost " + err.Reason.String()) },
			Renewed: func(context.Context, fencedstore.Fence, time.Duration) { note("renewed") },
			RenewFailed: func(_ context.Context, _ fencedstore.Fence, err error) {
				if k.Err() != nil {
					t.Errorf("a renewal failed of a lock that has ended: %v", k.Err())
				}
				note("failed " + err.Error())
			},
		}})
		k = mustAcquire(t, l, "r")
		pass(2 * ttl)
		if err := k.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		k = mustAcquire(t, l, "r")
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Renew {
				return backendtest.ErrDown
			}
			return nil
		})
		<-k.Done()
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		if seen["acquired"] != 2 || seen["released"] != 1 || seen["renewed"] < 5 || seen["lost renewal failed"] != 1 || seen["failed connection refused"] < 3 {
			t.Errorf("saw %v", seen)
		}
	})
}

type gauge struct{ held, lost atomic.Int32 }

func (g *gauge) hooks() *Hooks {
	return &Hooks{
		Acquired: func(context.Context, fencedstore.Fence, Acquisition) { g.held.Add(1) },
		Released: func(context.Context, fencedstore.Fence, time.Duration) { g.held.Add(-1) },
		Lost: func(context.Context, *LostError) {
			g.held.Add(-1)
			g.lost.Add(1)
		},
	}
}

func TestHooksBalanceHoweverALockEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var g gauge
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Hooks: g.hooks()})
		release := func(k *Lock) { _ = k.Release(t.Context()) }
		slow := &claims{claim: func(context.Context, fencedstore.Fence) error {
			m.Steal("r")
			pass(2 * ttl)
			return nil
		}}
		for _, c := range []struct {
			name       string
			end        func()
			held, lost int32
		}{
			{"released", func() { release(mustAcquire(t, l, "r")) }, 0, 0},
			{"found lost by the release", func() {
				k := mustAcquire(t, l, "r")
				m.Steal("r")
				release(k)
			}, 0, 1},
			{"found lost by a renewal", func() {
				k := mustAcquire(t, l, "r")
				m.Steal("r")
				<-k.Done()
				release(k)
			}, 0, 1},
			{"lost while a store claimed", func() {
				if _, err := l.Acquire(t.Context(), "r", &AcquireOptions{Stores: []fencedstore.Claimer{slow}}); !errors.Is(err, ErrLost) {
					t.Errorf("Acquire: %v", err)
				}
			}, 0, 0},
			{"released without an answer, twice", func() {
				k := mustAcquire(t, l, "r")
				m.Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
				release(k)
				release(k)
				m.Fault(nil)
				release(k)
			}, 0, 0},
			{"ended by force", func() {
				k := mustAcquire(t, l, "r")
				if err := l.ForceRelease(t.Context(), "r", k.Fence().ID); err != nil {
					t.Error(err)
				}
			}, 1, 0},
		} {
			m.Wipe()
			g.lost.Store(0)
			c.end()
			synctest.Wait()
			if held, lost := g.held.Load(), g.lost.Load(); held != c.held || lost != c.lost {
				t.Errorf("%s: %d held, %d lost, want %d, %d", c.name, held, lost, c.held, c.lost)
			}
		}
	})
}

// When many callers of one Locker wait, only the first asks Redis. The Contended hook must still
// run exactly once for each caller.
func TestEveryAcquireThatWaitsIsContendedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		m.Fault(func(context.Context, *backendtest.Call) error { pass(time.Millisecond); return nil })
		var contended atomic.Int64
		l := testLocker(t, m, newSkewed(), &Options{Hooks: &Hooks{Contended: func(_ context.Context, err *HeldError) {
			if err.FenceID == 0 || err.Label == "" {
				t.Errorf("by %+v", err)
			}
			contended.Add(1)
		}}})
		other := testLocker(t, m, newSkewed(), nil)
		for round := range 3 { // from the second round on, l is already subscribed
			k := mustAcquire(t, other, "r")
			var waiters sync.WaitGroup
			for range 20 {
				waiters.Go(func() {
					if err := mustAcquire(t, l, "r").Release(t.Context()); err != nil {
						t.Errorf("Release: %v", err)
					}
				})
			}
			pass(100 * time.Millisecond)
			if n := contended.Load(); n != 20 {
				t.Errorf("round %d: told of %d of 20 while the lock was held", round, n)
			}
			if err := k.Release(t.Context()); err != nil {
				t.Errorf("Release: %v", err)
			}
			waiters.Wait()
			if n := contended.Swap(0); n != 20 {
				t.Errorf("round %d: told of %d of 20", round, n)
			}
		}
	})
}

func TestSlowHookDelaysNoLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Hooks: &Hooks{
			Lost:    func(context.Context, *LostError) { pass(time.Minute) },
			Renewed: func(context.Context, fencedstore.Fence, time.Duration) { pass(time.Second) },
		}})
		kept, taken := mustAcquire(t, l, "kept"), mustAcquire(t, l, "taken")
		m.Steal("taken")
		start := time.Now()
		<-taken.Done()
		if waited := time.Since(start); waited > ttl/2 {
			t.Errorf("the loss took %v", waited)
		}
		pass(10 * ttl)
		if kept.Err() != nil {
			t.Errorf("a slow hook ended a lock: %v", kept.Err())
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
		pass(time.Hour) // until the hooks have returned
	})
}

func TestCloseDoesNotWaitForHooks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		free := make(chan struct{})
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{TTL: ttl, Hooks: &Hooks{
			Renewed: func(context.Context, fencedstore.Fence, time.Duration) { <-free },
		}})
		mustAcquire(t, l, "r")
		pass(ttl)
		closed := make(chan error, 1)
		go func() { closed <- l.Close() }()
		select {
		case err := <-closed:
			if err != nil {
				t.Error(err)
			}
		case <-time.After(time.Minute):
			t.Error("Close waits for a hook")
		}
		close(free)
	})
}

func TestHookMayCloseTheLocker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		var l *Locker
		var once sync.Once
		closed := make(chan error, 1)
		l = testLocker(t, m, newSkewed(), &Options{TTL: ttl, Hooks: &Hooks{
			RenewFailed: func(context.Context, fencedstore.Fence, error) { once.Do(func() { closed <- l.Close() }) },
		}})
		mustAcquire(t, l, "r")
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Renew {
				return backendtest.ErrDown
			}
			return nil
		})
		if err := <-closed; err != nil {
			t.Error(err)
		}
	})
}

func TestHolderIsInNoTextOrLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		k := mustAcquire(t, l, "r")
		_, held := l.TryAcquire(t.Context(), "r", nil)
		m.Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		released := k.Release(t.Context())
		m.Fault(nil)
		k2 := mustAcquire(t, l, "r2")
		m.Steal("r2")
		<-k2.Done()
		synctest.Wait()
		for _, err := range []error{held, released, k2.Err()} {
			for _, text := range []string{err.Error(), fmt.Sprintf("%+v", err), fmt.Sprintf("%#v", err), log.String()} {
				for _, holder := range []string{k.Fence().Holder, k2.Fence().Holder} {
					if strings.Contains(text, holder) {
						t.Errorf("%q has the holder", text)
					}
				}
			}
		}
	})
}

func TestLossWithoutAnErrorLogsNone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		k := mustAcquire(t, l, "r")
		m.Steal("r")
		<-k.Done()
		synctest.Wait()
		if got := log.String(); !strings.Contains(got, "fencedlock: lost") || strings.Contains(got, "err=") {
			t.Errorf("got %q, want the loss without err", got)
		}
	})
}

func TestOrphanThatCannotBeReleasedIsLogged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		m.After = func(context.Context, *backendtest.Call) error { return backend.NoReply(errors.New("reset")) }
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Release {
				return backendtest.ErrDown
			}
			return nil
		})
		if _, err := l.TryAcquire(t.Context(), "r", nil); !errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("TryAcquire: %v", err)
		}
		pass(2 * ttl)
		if err := l.Close(); err != nil {
			t.Error(err)
		}
		if !strings.Contains(log.String(), "resource=r") {
			t.Errorf("log %q", log.String())
		}
	})
}

func TestAcquireThatArrivesAfterItsReleaseIsFound(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		var late []backendtest.Call
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Acquire { // time out now; the test delivers it after the release
				late = append(late, *c)
				return backend.NoReply(errors.New("i/o timeout"))
			}
			return nil
		})
		l := testLocker(t, m, newSkewed(), &Options{TTL: time.Hour})
		_, err := l.TryAcquire(t.Context(), "r", nil)
		if !errors.Is(err, ErrUnavailable) || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("TryAcquire: %v", err)
		}
		m.Fault(nil)
		for i := range late {
			m.Do(t.Context(), &late[i])
		}
		if m.Live() != 1 {
			t.Fatal("the late acquire took nothing; the test shows nothing")
		}
		pass(2 * backend.RecheckAfter)
		if m.Live() != 0 {
			t.Error("the late acquire locks the resource")
		}
	})
}

// An acquire request times out, but still reaches Redis after the caller has released the lock. It
// may then take the lock again. The Locker must remove that stray lock soon after KeepFor ends.
func TestAcquireThatArrivesAfterItsLockWasKeptIsFound(t *testing.T) {
	t.Parallel()
	const keep = 5 * time.Second
	for _, takes := range []time.Duration{0, keep / 2, keep + backend.RecheckAfter/2} {
		synctest.Test(t, func(t *testing.T) {
			m := backendtest.NewMemory()
			var late *backendtest.Call
			m.Fault(func(_ context.Context, c *backendtest.Call) error {
				if c.Op == backendtest.Acquire && late == nil {
					late = new(*c)
					return backend.NoReply(errors.New("i/o timeout"))
				}
				return nil
			})
			l := testLocker(t, m, newSkewed(), &Options{TTL: time.Hour})
			k, err := l.TryAcquire(t.Context(), "r", &AcquireOptions{KeepFor: keep})
			if err != nil {
				t.Fatal(err)
			}
			if err := k.Release(t.Context()); err != nil {
				t.Fatal(err)
			}
			pass(takes)
			m.Do(t.Context(), late)
			if m.Live() != 1 {
				t.Fatal("the late acquire took nothing; the test shows nothing")
			}
			pass(keep - min(takes, keep) - 1)
			if m.Live() != 1 {
				t.Errorf("late by %v: the name was not kept", takes)
			}
			pass(2 * backend.RecheckAfter)
			if m.Live() != 0 {
				t.Errorf("late by %v: it locks the resource", takes)
			}
		})
	}
}
