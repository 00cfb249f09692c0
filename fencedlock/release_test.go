package fencedlock

import (
	"context"
	"errors"
	"fmt"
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

func TestReleaseDoesNotNeedALiveContext(t *testing.T) {
	t.Parallel()
	m := backendtest.NewMemory()
	l := testLocker(t, m, newSkewed(), nil)
	k := mustAcquire(t, l, "r")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := k.Release(ctx); err != nil || m.Live() != 0 {
		t.Errorf("Release: %v, %d locks left", err, m.Live())
	}
}

func TestReleaseIsIdempotent(t *testing.T) {
	t.Parallel()
	m := backendtest.NewMemory()
	released := 0
	l := testLocker(t, m, newSkewed(), &Options{Hooks: &Hooks{
		Released: func(context.Context, fencedstore.Fence, time.Duration) { released++ },
	}})
	k := mustAcquire(t, l, "r")
	var wg sync.WaitGroup
	for range 10 {
		wg.Go(func() {
			if err := k.Release(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if m.Count(backendtest.Release) != 1 || released != 1 {
		t.Errorf("%d questions, %d hooks", m.Count(backendtest.Release), released)
	}
}

func TestLateReleaseSaysSoInOneRoundTrip(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		harm func(*backendtest.Memory)
		want Reason
	}{
		"expired":  {func(m *backendtest.Memory) { pass(500 * time.Millisecond) }, RenewFailed},
		"absent":   {(*backendtest.Memory).Wipe, Expired},
		"overtake": {func(m *backendtest.Memory) { m.Steal("r") }, Taken},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := backendtest.NewMemory()
				m.Fault(func(_ context.Context, asked *backendtest.Call) error {
					if asked.Op == backendtest.Renew {
						return backendtest.ErrDown
					}
					return nil
				})
				l := testLocker(t, m, newSkewed(), &Options{TTL: 100 * time.Millisecond})
				k := mustAcquire(t, l, "r")
				c.harm(m)
				before := m.Live()
				start := time.Now()
				err := k.Release(t.Context())
				if lostReason(t, err) != c.want || time.Since(start) != 0 || m.Count(backendtest.Release) != 1 {
					t.Errorf("%v after %v and %d questions", err, time.Since(start), m.Count(backendtest.Release))
				}
				if m.Live() != before {
					t.Errorf("%d locks, %d before the release", m.Live(), before)
				}
				if again := k.Release(t.Context()); !errors.Is(again, err) || m.Count(backendtest.Release) != 1 {
					t.Errorf("second release: %v", again)
				}
			})
		})
	}
}

func TestReleaseThatRedisCannotAnswerSaysWhenTheLockExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: time.Minute})
		k := mustAcquire(t, l, "r")
		ctx, cancel := k.Context(t.Context())
		defer cancel()
		m.Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
		start := time.Now()
		err := k.Release(t.Context())
		var u *UnavailableError
		if !errors.As(err, &u) || u.Op != "release" || u.ExpiresIn > time.Minute || u.ExpiresIn < 50*time.Second || !strings.Contains(err.Error(), "ms or less") {
			t.Fatalf("Release: %v", err)
		}
		if waited := time.Since(start); waited > closeTimeout+time.Second {
			t.Errorf("returned after %v", waited)
		}
		if !errors.Is(context.Cause(ctx), ErrReleased) || !errors.Is(k.Err(), ErrReleased) {
			t.Errorf("cause %v, Err %v", context.Cause(ctx), k.Err())
		}
		m.Fault(nil)
		if err := k.Release(t.Context()); err != nil || m.Live() != 0 {
			t.Errorf("second release: %v, %d locks left", err, m.Live())
		}
	})
}

func TestLostAnswerOfAReleaseIsNotALostLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		lose := true
		m.After = func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Release && lose {
				lose = false
				return backend.NoReply(errors.New("connection reset"))
			}
			return nil
		}
		l := testLocker(t, m, newSkewed(), nil)
		k := mustAcquire(t, l, "r")
		if err := k.Release(t.Context()); err != nil || m.Count(backendtest.Release) != 2 {
			t.Errorf("Release: %v after %d questions", err, m.Count(backendtest.Release))
		}
	})
}

func TestReleaseAfterALostAnswerIsNotALostLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), nil)
		k := mustAcquire(t, l, "r")
		m.After = func(context.Context, *backendtest.Call) error { return backend.NoReply(errors.New("reset")) }
		if err := k.Release(t.Context()); !errors.Is(err, ErrUnavailable) {
			t.Errorf("without an answer: %v", err)
		}
		m.After = nil
		if err := k.Release(t.Context()); err != nil {
			t.Errorf("asked again: %v", err)
		}
	})
}

func TestSecondReleaseOfALostLockSendsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl})
		k := mustAcquire(t, l, "r")
		var sent atomic.Int32
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Release {
				sent.Add(1)
			}
			return backendtest.ErrDown
		})
		<-k.Done()
		first := k.Release(t.Context())
		before := sent.Load()
		if again := k.Release(t.Context()); !errors.Is(first, ErrLost) || !errors.Is(again, first) || sent.Load() != before {
			t.Errorf("%v, then %v and %d questions", first, again, sent.Load()-before)
		}
	})
}

func TestCloseEndsAndReleasesEveryLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl})
		var locks []*Lock
		for _, r := range []string{"a", "b", "c"} {
			locks = append(locks, mustAcquire(t, l, r))
		}
		ctx, cancel := locks[0].Context(t.Context())
		defer cancel()
		waiting := make(chan error)
		go func() {
			_, err := l.Acquire(t.Context(), "a", nil)
			waiting <- err
		}()
		synctest.Wait()
		if err := l.Close(); err != nil || m.Live() != 0 {
			t.Errorf("Close: %v, %d locks left", err, m.Live())
		}
		if err := <-waiting; !errors.Is(err, ErrClosed) {
			t.Errorf("waiting Acquire: %v", err)
		}
		for _, k := range locks {
			if lostReason(t, k.Err()) != Closed || !errors.Is(k.Err(), ErrClosed) {
				t.Errorf("lock: %v", k.Err())
			}
			if lostReason(t, k.Release(t.Context())) != Closed {
				t.Error("Release of a closed lock")
			}
		}
		if lostReason(t, context.Cause(ctx)) != Closed {
			t.Errorf("cause %v", context.Cause(ctx))
		}
		if _, err := l.Acquire(t.Context(), "a", nil); !errors.Is(err, ErrClosed) {
			t.Errorf("Acquire: %v", err)
		}
		if err := l.Close(); err != nil {
			t.Errorf("second Close: %v", err)
		}
	})
}

// TestCloseWhileLocksAreReleased is for the race detector: Close and the function that
// held a lock release it at the same time.
func TestCloseWhileLocksAreReleased(t *testing.T) {
	t.Parallel()
	for _, keep := range []time.Duration{0, time.Minute} {
		for range 50 {
			l := testLocker(t, backendtest.NewMemory(), newSkewed(), nil)
			var began, work sync.WaitGroup
			for i := range 10 {
				began.Add(1)
				work.Go(func() {
					err := l.TryDo(t.Context(), fmt.Sprint(i), &AcquireOptions{KeepFor: keep}, func(ctx context.Context, _ fencedstore.Fence) error {
						began.Done()
						<-ctx.Done()
						return nil
					})
					if !errors.Is(err, ErrClosed) {
						t.Errorf("TryDo: %v", err)
					}
				})
			}
			began.Wait()
			if err := l.Close(); err != nil {
				t.Errorf("Close: %v", err)
			}
			work.Wait()
		}
	}
}

func TestAcquireUnderWayAtCloseLeavesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), nil)
		m.After = func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Acquire {
				_ = l.Close()
			}
			return nil
		}
		if _, err := l.Acquire(t.Context(), "r", nil); !errors.Is(err, ErrClosed) || m.Live() != 0 {
			t.Errorf("%v, %d locks left", err, m.Live())
		}
	})
}

func TestCloseWithoutRedisIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), nil)
		for _, r := range []string{"a", "b"} {
			mustAcquire(t, l, r)
		}
		m.Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
		start := time.Now()
		if err := l.Close(); !errors.Is(err, ErrUnavailable) {
			t.Errorf("Close: %v", err)
		}
		if waited := time.Since(start); waited > 2*closeTimeout {
			t.Errorf("Close took %v", waited)
		}
	})
}

// ForceRelease takes the lock from its holder, but then fails to get a new fence. It must not leave
// the resource locked.
func TestForcedReleaseThatFailsHalfWayGivesTheLockBack(t *testing.T) {
	t.Parallel()
	for want, fault := range map[error]error{ErrUnavailable: backendtest.ErrDown, ErrConfig: &backend.ConfigError{Need: "everything"}} {
		t.Run(want.Error(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := backendtest.NewMemory()
				k := mustAcquire(t, testLocker(t, m, newSkewed(), &Options{TTL: time.Hour}), "r")
				operator := testLocker(t, m, newSkewed(), &Options{TTL: time.Hour})
				m.Fault(func(_ context.Context, c *backendtest.Call) error {
					if c.Op == backendtest.Acquire {
						return fault
					}
					return nil
				})
				if err := operator.ForceRelease(t.Context(), "r", k.Fence().ID); !errors.Is(err, want) {
					t.Errorf("ForceRelease: %v", err)
				}
				pass(backend.RecheckAfter)
				if m.Live() != 0 {
					t.Error("nobody holds the resource, and it is locked")
				}
			})
		})
	}
}

func TestFailedReleaseKnowsOfARenewWithoutAnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: 30 * time.Second})
		k := mustAcquire(t, l, "r")
		pass(8 * time.Second)
		m.After = func(context.Context, *backendtest.Call) error { return backend.NoReply(errors.New("reset")) }
		if err := k.Renew(t.Context()); !errors.Is(err, ErrUnavailable) {
			t.Fatal(err)
		}
		m.Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		err := k.Release(t.Context())
		u, _ := errors.AsType[*UnavailableError](err)
		if left := m.Current().Until - time.Duration(time.Now().UnixNano()); u == nil || left > u.ExpiresIn {
			t.Errorf("the lock lasts for %v, the error says %v", left, u)
		}
	})
}

// Closing the Pub/Sub subscription can block, as when it is dialing a dead server. Close must
// release the locks without waiting for that.
func TestCloseReleasesBesideAChannelThatIsSlowToClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), nil)
		mustAcquire(t, l, "r")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _ = l.Acquire(ctx, "r", nil) // waiting opens the subscription
		m.SlowClose.Store(true)
		var closing sync.WaitGroup
		closing.Go(func() { _ = l.Close() })
		pass(time.Second)
		if m.Live() != 0 {
			t.Error("the lock is still there")
		}
		closing.Wait()
	})
}

func TestCloseReleasesAtOtherNodesBesideAFrozenOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, frozen := backendtest.NewHalfFrozen()
		l := testLocker(t, b, newSkewed(), &Options{TTL: time.Minute})
		for i := range 2 * backend.MaxBatch {
			mustAcquire(t, l, fmt.Sprint("r", i))
			mustAcquire(t, l, fmt.Sprint("ice", i))
		}
		frozen.Store(true)
		if err := l.Close(); !errors.Is(err, ErrUnavailable) {
			t.Errorf("Close: %v", err)
		}
		b.Edit(func(model *backendtest.Model) {
			for key := range model.Locks {
				if b.ServerOf(key) == "well" {
					t.Fatalf("%s was not released, nor maybe others of %d", key, len(model.Locks))
				}
			}
		})
	})
}

func TestNilAndZeroLocksReturnErrors(t *testing.T) {
	t.Parallel()
	var errs []error
	for _, k := range []*Lock{nil, {}} {
		<-k.Done()
		ctx, cancel := k.Context(t.Context())
		errs = append(errs, k.Err(), k.Renew(t.Context()), k.Release(t.Context()), context.Cause(ctx))
		cancel()
		if k.Remaining() != 0 || k.Fence().Validate() == nil || k.String() == "" {
			t.Errorf("%v has %v left", k, k.Remaining())
		}
	}
	for _, s := range []*LockSet{nil, {}} {
		ctx, cancel := s.Context(t.Context())
		errs = append(errs, s.Err(), s.Release(t.Context()), context.Cause(ctx))
		cancel()
		if len(s.Fences()) != 0 {
			t.Errorf("got %v, want a set without fences", s)
		}
	}
	for i, err := range errs {
		if !errors.Is(err, ErrInvalidArgument) {
			t.Errorf("call %d: got %v, want ErrInvalidArgument", i, err)
		}
	}
}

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
