package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedstore"
)

const ttl = 3 * time.Second

func mustAcquire(t *testing.T, l *Locker, resource string) *Lock {
	t.Helper()
	k, err := l.Acquire(t.Context(), resource, nil)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func lostReason(t *testing.T, err error) Reason {
	t.Helper()
	var lost *LostError
	if !errors.As(err, &lost) || !errors.Is(err, ErrLost) {
		t.Fatalf("error %v, want a *LostError", err)
	}
	return lost.Reason
}

func TestLockIsRenewedUntilItsRelease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl})
		k := mustAcquire(t, l, "r")
		for range 50 {
			pass(ttl / 5)
			if left := k.Remaining(); left < ttl/2 || left > ttl {
				t.Fatalf("Remaining %v of %v", left, ttl)
			}
		}
		if err := k.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		renewals := m.Count(backendtest.Renew)
		if renewals < 25 || renewals > 45 {
			t.Errorf("%d renewals in ten TTLs, want about 30", renewals)
		}
		pass(10 * ttl)
		if got := m.Count(backendtest.Renew); got != renewals || m.Live() != 0 {
			t.Errorf("%d renewals after the release, %d locks", got-renewals, m.Live())
		}
	})
}

func TestLeaseEndsInTimeWhileTheRenewalIsStuck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl})
		k := mustAcquire(t, l, "r")
		start := time.Now()
		ctx, cancel := k.Context(t.Context())
		defer cancel()
		m.Fault(func(ctx context.Context, c *backendtest.Call) error { return backendtest.Hang(ctx) })
		<-k.Done()
		if got, want := time.Since(start), ttl-lease.Margin(ttl); got != want {
			t.Errorf("lost after %v, want %v", got, want)
		}
		if got := lostReason(t, k.Err()); got != RenewFailed {
			t.Errorf("reason %v", got)
		}
		<-ctx.Done()
		if !errors.Is(context.Cause(ctx), k.Err()) || !errors.Is(ctx.Err(), context.Canceled) {
			t.Errorf("cause %v, want %v", context.Cause(ctx), k.Err())
		}
		if k.Remaining() != 0 {
			t.Errorf("Remaining %v after the loss", k.Remaining())
		}
	})
}

func TestRenewalIsRetriedUntilTheDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl})
		k := mustAcquire(t, l, "r")
		var tries atomic.Int64
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Renew && tries.Add(1) < 6 {
				return backendtest.ErrDown
			}
			return nil
		})
		pass(10 * ttl)
		if k.Err() != nil {
			t.Fatalf("lost in spite of five failures only: %v", k.Err())
		}
	})
}

func TestTerminalAnswersEndTheLockAtOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		harm func(*backendtest.Memory)
		want Reason
	}{
		"absent": {(*backendtest.Memory).Wipe, Expired},
		"taken":  {func(m *backendtest.Memory) { m.Steal("r") }, Taken},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := backendtest.NewMemory()
				l := testLocker(t, m, newSkewed(), &Options{TTL: ttl})
				k := mustAcquire(t, l, "r")
				c.harm(m)
				start := time.Now()
				<-k.Done()
				if waited := time.Since(start); waited > ttl/3 {
					t.Errorf("noticed after %v, want the next renewal", waited)
				}
				if got := lostReason(t, k.Err()); got != c.want {
					t.Errorf("reason %v, want %v", got, c.want)
				}
				renewals := m.Count(backendtest.Renew)
				pass(5 * ttl)
				if m.Count(backendtest.Renew) != renewals {
					t.Error("renewed after the loss")
				}
				if got := lostReason(t, k.Release(t.Context())); got != c.want {
					t.Errorf("Release: reason %v, want %v", got, c.want)
				}
			})
		})
	}
}

func TestLossIsSignalledOnceWithTheFirstCause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		var signals atomic.Int64
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Hooks: &Hooks{
			Lost: func(context.Context, *LostError) { signals.Add(1) },
		}})
		k := mustAcquire(t, l, "r")
		var tries atomic.Int64
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			switch tries.Add(1) {
			case 1, 2:
				return backendtest.ErrDown
			case 3:
				m.Steal("r")
			}
			return nil
		})
		<-k.Done()
		first := k.Err()
		if got := lostReason(t, first); got != Taken {
			t.Errorf("reason %v, want %v", got, Taken)
		}
		pass(2 * ttl)
		if !errors.Is(k.Err(), first) || signals.Load() != 1 {
			t.Errorf("%d signals, error %v then %v", signals.Load(), first, k.Err())
		}
	})
}

func TestLostLockStaysLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl})
		k := mustAcquire(t, l, "r")
		m.Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		<-k.Done()
		m.Fault(nil)
		err := k.Renew(t.Context())
		if lostReason(t, err) != RenewFailed || !errors.Is(err, backendtest.ErrDown.Err) || k.Remaining() != 0 {
			t.Errorf("Renew after the loss: %v", err)
		}
	})
}

func TestRenewalWorksAgainAfterAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl})
		first := mustAcquire(t, l, "r")
		m.Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		pass(2 * ttl)
		if first.Err() == nil {
			t.Fatal("held through an outage of two TTLs")
		}
		m.Fault(nil)
		second := mustAcquire(t, l, "r")
		pass(3 * ttl)
		if second.Err() != nil || second.Remaining() < ttl/2 {
			t.Errorf("after the outage: %v, Remaining %v", second.Err(), second.Remaining())
		}
	})
}

func TestSuspendedMachineConfirmsItsLeasesOrLosesThem(t *testing.T) {
	t.Parallel()
	for name, down := range map[string]bool{"confirmed": false, "not confirmed": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m, s := backendtest.NewMemory(), newSkewed()
				l := testLocker(t, m, s, &Options{TTL: 10 * time.Second})
				k := mustAcquire(t, l, "r")
				if down {
					m.Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
				}
				renewals := m.Count(backendtest.Renew)
				s.step(time.Minute)
				if left := k.Remaining(); left != 0 {
					t.Errorf("Remaining %v right after the jump", left)
				}
				start := time.Now()
				synctest.Wait()
				if !down {
					if k.Err() != nil || k.Remaining() < 9*time.Second || m.Count(backendtest.Renew) != renewals+1 {
						t.Errorf("after %d renewals: %v, Remaining %v", m.Count(backendtest.Renew)-renewals, k.Err(), k.Remaining())
					}
					return
				}
				<-k.Done()
				if waited := time.Since(start); waited > 10*time.Second/3 {
					t.Errorf("in doubt for %v", waited)
				}
				if got := lostReason(t, k.Err()); got != RenewFailed {
					t.Errorf("reason %v", got)
				}
			})
		})
	}
}

func TestSuspendIsNoticedWithoutBeingAsked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, s := backendtest.NewMemory(), newSkewed()
		l := testLocker(t, m, s, &Options{TTL: time.Hour})
		k := mustAcquire(t, l, "r")
		done := k.Done()
		m.Wipe()
		s.step(2 * time.Hour)
		start := time.Now()
		<-done
		if waited := time.Since(start); waited > lease.MaxSleep {
			t.Errorf("noticed after %v, want at most %v", waited, lease.MaxSleep)
		}
	})
}

func TestStepsOfTheWallClockDoNotEndAHealthyLease(t *testing.T) {
	t.Parallel()
	for _, step := range []time.Duration{-10 * time.Minute, -time.Second, 10 * time.Minute} {
		t.Run(step.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m, s := backendtest.NewMemory(), newSkewed()
				l := testLocker(t, m, s, &Options{TTL: ttl})
				k := mustAcquire(t, l, "r")
				fence := k.Fence().ID
				s.step(step)
				pass(5 * ttl)
				if k.Err() != nil || k.Remaining() < ttl/2 {
					t.Fatalf("%v, Remaining %v", k.Err(), k.Remaining())
				}
				if err := k.Release(t.Context()); err != nil {
					t.Fatal(err)
				}
				if next := mustAcquire(t, l, "r"); next.Fence().ID <= fence {
					t.Errorf("fence %d after %d", next.Fence().ID, fence)
				}
			})
		})
	}
}

func TestLeaseCountsFromBeforeTheSend(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		m.After = func(context.Context, *backendtest.Call) error {
			pass(ttl / 6)
			return nil
		}
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl})
		k := mustAcquire(t, l, "r")
		if got, want := k.Remaining(), ttl-lease.Margin(ttl)-ttl/6; got != want {
			t.Errorf("Remaining %v after a slow reply, want %v", got, want)
		}
	})
}

func TestMaxHoldEndsTheLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, MaxHold: 5 * ttl})
		start := time.Now()
		k := mustAcquire(t, l, "r")
		<-k.Done()
		if got := time.Since(start); got != 5*ttl {
			t.Errorf("ended after %v", got)
		}
		if got := lostReason(t, k.Err()); got != HeldTooLong {
			t.Errorf("reason %v", got)
		}
	})
}

// Not parallel, because it counts goroutines.
func TestTenThousandLocksNeedFewRoundTripsAndGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 10_000
		m := backendtest.NewMemory()
		var lost atomic.Int64
		l := testLocker(t, m, newSkewed(), &Options{TTL: 10 * time.Second, Hooks: &Hooks{
			Lost: func(context.Context, *LostError) { lost.Add(1) },
		}})
		before := runtime.NumGoroutine()
		locks := make([]*Lock, n)
		for i := range locks {
			locks[i] = mustAcquire(t, l, fmt.Sprint("r", i))
		}
		most := 0
		for range 60 {
			pass(500 * time.Millisecond)
			most = max(most, runtime.NumGoroutine()-before)
		}
		for _, k := range locks {
			if k.Err() != nil {
				t.Fatal(k.Err())
			}
		}
		renewals := m.Count(backendtest.Renew)
		if lost.Load() != 0 || renewals < 8*n {
			t.Errorf("%d lost, %d renewals", lost.Load(), renewals)
		}
		if renewals < 20*m.Batches() {
			t.Errorf("%d renewals in %d round trips", renewals, m.Batches())
		}
		if most > 50 {
			t.Errorf("%d goroutines more", most)
		}
	})
}

func TestReleasesRacingTheFirstRenewalLeaveNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: 300 * time.Millisecond})
		var wg sync.WaitGroup
		for i := range 1000 {
			wg.Go(func() {
				k := mustAcquire(t, l, fmt.Sprint("r", i))
				pass(90*time.Millisecond + time.Duration(i)*20*time.Microsecond)
				if err := k.Release(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		synctest.Wait()
		renewals := m.Count(backendtest.Renew)
		pass(time.Minute)
		if m.Live() != 0 || m.Count(backendtest.Renew) != renewals {
			t.Errorf("%d locks left, %d renewals after the releases", m.Live(), m.Count(backendtest.Renew)-renewals)
		}
	})
}

func TestRenewConfirmsTheLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl})
		k := mustAcquire(t, l, "r")
		pass(ttl / 4)
		if err := k.Renew(t.Context()); err != nil || k.Remaining() != ttl-lease.Margin(ttl) {
			t.Errorf("Renew: %v, Remaining %v", err, k.Remaining())
		}
		ctx, cancel := context.WithTimeout(t.Context(), ttl/15)
		defer cancel()
		m.Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
		start := time.Now()
		if err := k.Renew(ctx); !errors.Is(err, ErrUnavailable) || time.Since(start) > ttl/15 {
			t.Errorf("Renew of a stuck Redis: %v after %v", err, time.Since(start))
		}
		if k.Err() != nil {
			t.Errorf("one failed renewal ended the lock: %v", k.Err())
		}
		m.Fault(nil)
		m.Wipe()
		if err := k.Renew(t.Context()); lostReason(t, err) != Expired {
			t.Errorf("Renew of an absent key: %v", err)
		}
		if m.Live() != 0 {
			t.Error("Renew created the key again")
		}
	})
}

func TestContextCarriesTheFenceAndEndsWithTheLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{TTL: ttl})
		k := mustAcquire(t, l, "r")
		stop := errors.New("stop")
		parent, cancelParent := context.WithCancelCause(t.Context())
		child, cancel := k.Context(parent)
		defer cancel()
		other, cancelOther := k.Context(t.Context())
		freed, free := k.Context(t.Context())
		free()
		if f, err := fencedstore.FromContext(child); err != nil || f != k.Fence() {
			t.Errorf("fence %v, %v", f, err)
		}
		if left, known := fencedstore.Remaining(child); !known || left != k.Remaining() {
			t.Errorf("remaining %v, %v", left, known)
		}
		cancelParent(stop)
		if !errors.Is(context.Cause(child), stop) || k.Err() != nil || other.Err() != nil {
			t.Errorf("parent's end: cause %v, lock %v, other context %v", context.Cause(child), k.Err(), other.Err())
		}
		kept := reflect.ValueOf(k.lease).Elem().FieldByName("end").FieldByName("cancels").Len()
		if kept != 2 || !errors.Is(freed.Err(), context.Canceled) {
			t.Errorf("%d contexts kept after one was cancelled", kept)
		}
		done := k.Done()
		if err := k.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		<-done
		if !errors.Is(context.Cause(other), ErrReleased) || !errors.Is(k.Err(), ErrReleased) {
			t.Errorf("after Release: cause %v, Err %v", context.Cause(other), k.Err())
		}
		cancelOther()
		late, cancelLate := k.Context(t.Context())
		defer cancelLate()
		if !errors.Is(context.Cause(late), ErrReleased) {
			t.Errorf("context of a released lock: %v", context.Cause(late))
		}
	})
}

func TestMaxHoldMayBeForEver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, MaxHold: math.MaxInt64})
		pass(time.Second) // so that now + MaxHold overflows
		k := mustAcquire(t, l, "r")
		pass(10 * ttl)
		if err := k.Err(); err != nil || m.Live() != 1 {
			t.Errorf("after ten leases: %v, %d locks in Redis", err, m.Live())
		}
	})
}

func TestRemainingKnowsMaxHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{TTL: 30 * time.Second, MaxHold: time.Second})
		k := mustAcquire(t, l, "r")
		if left := k.Remaining(); left > time.Second {
			t.Errorf("Remaining %v of a lock that ends in a second", left)
		}
	})
}

// Locks on a frozen server must be lost with the reason RenewFailed, not Expired.
func TestLockThatWasNotRenewedForASilentServerSaysSo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, frozen := backendtest.NewHalfFrozen()
		l := testLocker(t, b, newSkewed(), &Options{TTL: time.Minute})
		locks := make([]*Lock, 4*backend.MaxBatch)
		for i := range locks {
			locks[i] = mustAcquire(t, l, fmt.Sprint("ice", i))
		}
		well := mustAcquire(t, l, "r")
		frozen.Store(true)
		for _, k := range locks {
			<-k.Done()
			if lostReason(t, k.Err()) != RenewFailed {
				t.Fatalf("got %v, want a loss with the reason RenewFailed", k.Err())
			}
		}
		if err := well.Err(); err != nil {
			t.Errorf("the one at the other node: %v", err)
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
}

func TestMaxHoldOfOneCallFreesTheResource(t *testing.T) {
	t.Parallel()
	for _, hold := range []time.Duration{time.Second, DefaultTTL, 3 * DefaultTTL} {
		synctest.Test(t, func(t *testing.T) {
			l := testLocker(t, backendtest.NewMemory(), newSkewed(), nil)
			start := time.Now()
			k, _ := l.Acquire(t.Context(), "r", &AcquireOptions{MaxHold: hold})
			next := mustAcquire(t, l, "r")
			if time.Since(start) != hold || lostReason(t, k.Err()) != HeldTooLong {
				t.Errorf("MaxHold %v: free after %v, with %v", hold, time.Since(start), k.Err())
			}
			pass(2 * hold)
			if lostReason(t, k.Release(t.Context())) != HeldTooLong || next.Renew(t.Context()) != nil {
				t.Errorf("the next lock has ended too: %v", next.Err())
			}
		})
	}
}
