package locktest_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// startWaiter calls Acquire in a goroutine, and returns once that call waits. The channel gets its error.
func startWaiter(t *testing.T, l *fencedlock.Locker) <-chan error {
	t.Helper()
	result := make(chan error, 1)
	var waiter sync.WaitGroup
	waiter.Go(func() {
		_, err := l.Acquire(t.Context(), resource, nil)
		result <- err
	})
	t.Cleanup(waiter.Wait)
	synctest.Sleep(time.Second)
	if len(result) > 0 {
		t.Fatalf("the waiter got %v, want it to wait", <-result)
	}
	return result
}

func TestLeaseFollowsTheBubblesClock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := locktest.Start(t)
		faults := locktest.NewFaults()
		k := acquire(t, s.Locker(t, &fencedlock.Options{TTL: time.Minute}, faults), resource)
		synctest.Sleep(10 * time.Minute)
		if err := k.Err(); err != nil || !s.Held(resource) {
			t.Fatalf("got %v, held %t, want the lock to be renewed", err, s.Held(resource))
		}
		faults.FailNext(1000, nil)
		synctest.Sleep(time.Minute)
		if err := k.Err(); !errors.Is(err, fencedlock.ErrLost) || s.Held(resource) {
			t.Errorf("without renewals: got %v, held %t, want the lock to expire", err, s.Held(resource))
		}
	})
}

func TestDelayAndLostReplyInABubble(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := locktest.Start(t)
		faults := locktest.NewFaults()
		rdb := s.Client(t, faults)
		faults.Delay(time.Hour)
		faults.LoseReply(1)
		began := time.Now()
		err := rdb.Set(t.Context(), "k", "v", 0).Err()
		if took := time.Since(began); !errors.Is(err, locktest.ErrInjected) || took != time.Hour {
			t.Errorf("got %v after %v, want ErrInjected after an hour", err, took)
		}
		if got, err := rdb.Get(t.Context(), "k").Result(); got != "v" {
			t.Errorf("got %q and %v, want the value that was set", got, err)
		}
	})
}

func TestHolderNoticesALossInABubble(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*testing.T, *locktest.Server){
		"Steal":  func(t *testing.T, s *locktest.Server) { s.Steal(t, resource) }, //nolint:thelper // it is a case of the test
		"Expire": func(_ *testing.T, s *locktest.Server) { s.Expire(resource) },
		"Wipe":   func(_ *testing.T, s *locktest.Server) { s.Wipe() },
		"Close":  func(_ *testing.T, s *locktest.Server) { s.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := locktest.Start(t)
				_, k, next := holderWithLocalWaiter(t, s)
				t.Cleanup(func() { <-next })
				end(t, s)
				synctest.Sleep(fencedlock.DefaultTTL)
				if err := k.Err(); !errors.Is(err, fencedlock.ErrLost) {
					t.Errorf("got %v, want ErrLost", err)
				}
			})
		})
	}
}

func TestReleaseWakesAWaiterWhileTheBubblesClockStandsStill(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := locktest.Start(t)
		k := acquire(t, s.Locker(t, nil), resource)
		result := startWaiter(t, s.Locker(t, nil))
		synctest.Sleep(time.Minute) // the subscription pings meanwhile
		released := time.Now()
		if err := errors.Join(k.Release(t.Context()), <-result); err != nil || time.Since(released) != 0 {
			t.Errorf("got %v after %v, want the lock at once", err, time.Since(released))
		}
	})
}

// After a failed dial, go-redis sleeps with the mutex of a subscription, which stops the bubble's
// clock. It also leaves a sleeping goroutine, for which synctest.Test panics.
func TestBubbleEndsAtAnyTimeAfterClose(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{0, 50 * time.Millisecond, time.Second, 11 * time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			s := locktest.Start(t)
			k := acquire(t, s.Locker(t, nil), resource)
			startWaiter(t, s.Locker(t, nil))
			s.Close()
			synctest.Sleep(pause)
			if err := k.Renew(t.Context()); err == nil {
				t.Errorf("%v after Close, the server has renewed a lock", pause)
			}
		})
	}
}

func TestQuorumOutlivesOneOfThreeServersInABubble(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := locktest.Start(t)
		b, c := locktest.Start(t), locktest.Start(t)
		newLocker := func() *fencedlock.Locker {
			l, err := fencedlock.NewQuorum([]redis.UniversalClient{a.Client(t), b.Client(t), c.Client(t)}, nil)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = l.Close() })
			return l
		}
		k := acquire(t, newLocker(), resource)
		result := startWaiter(t, newLocker())
		a.Close()
		synctest.Sleep(2 * fencedlock.DefaultTTL)
		if err := errors.Join(k.Release(t.Context()), <-result); err != nil {
			t.Errorf("with two servers: got %v, want the waiter to get the lock", err)
		}
		b.Close()
		if _, err := newLocker().TryAcquire(t.Context(), "other", nil); !errors.Is(err, fencedlock.ErrUnavailable) {
			t.Errorf("with one server: got %v, want ErrUnavailable", err)
		}
	})
}

func TestReplicasRunEachDayOnceAcrossAClockChange(t *testing.T) {
	t.Parallel()
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		synctest.Sleep(time.Until(time.Date(2000, time.March, 25, 12, 0, 0, 0, berlin)))
		s := locktest.Start(t)
		ctx, stop := context.WithCancel(t.Context())
		time.AfterFunc(48*time.Hour, stop)
		job := fencedlock.Job{Name: "report", Period: 24 * time.Hour, Offset: 150 * time.Minute, Location: berlin}
		dues := make(chan string, 100)
		var replicas sync.WaitGroup
		for range 2 {
			l := s.Locker(t, nil)
			replicas.Go(func() {
				_ = l.Every(ctx, resource, job, nil, func(_ context.Context, _ fencedstore.Fence, due time.Time) error {
					dues <- due.Format("Jan 2 15:04")
					return nil
				})
			})
		}
		replicas.Wait()
		var got []string
		for len(dues) > 0 {
			got = append(got, <-dues)
		}
		if want := []string{"Mar 25 02:30", "Mar 26 03:30", "Mar 27 02:30"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// A command that waits for a free connection takes a timer from a global pool of go-redis. A timer
// that comes from another bubble ends the process.
func TestManyCommandsWaitAtOnceInSeveralBubbles(t *testing.T) {
	t.Parallel()
	for range 2 {
		synctest.Test(t, func(t *testing.T) {
			rdb := locktest.Start(t).Client(t)
			var commands sync.WaitGroup
			for range 150 {
				commands.Go(func() {
					if err := rdb.BLPop(t.Context(), time.Second, "empty").Err(); !errors.Is(err, redis.Nil) {
						t.Errorf("got %v, want redis.Nil", err)
					}
				})
			}
			commands.Wait()
		})
	}
}

// TestDailyJobRunsOnEachDayOfAMonth is the test under testing/synctest in docs/testing.md.
func TestDailyJobRunsOnEachDayOfAMonth(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := memstore.New()
		locker := locktest.Start(t).Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
		ctx, stop := context.WithCancel(t.Context())
		time.AfterFunc(31*24*time.Hour-time.Minute, stop) // the clock starts on 1 January 2000
		job := fencedlock.Job{Name: "report", Period: 24 * time.Hour}
		err := locker.Every(ctx, "reports", job, nil, func(ctx context.Context, f fencedstore.Fence, due time.Time) error {
			return store.Write(ctx, f, due.Format(time.DateOnly), []byte("done"))
		})
		if days := store.Keys(""); len(days) != 31 {
			t.Errorf("got %v and %v, want 31 days", days, err)
		}
	})
}

// With slow replies, Every's watchdog and Every itself release the job's turn at the same time.
func TestEveryRunsOnASlowServerInABubble(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := locktest.Start(t)
		faults := locktest.NewFaults()
		l := s.Locker(t, nil, faults)
		ctx, stop := context.WithCancel(t.Context())
		time.AfterFunc(150*time.Minute, stop)
		runs := 0
		err := l.Every(ctx, resource, fencedlock.Job{Name: "j", Period: time.Hour}, nil, func(context.Context, fencedstore.Fence, time.Time) error {
			faults.Delay(700 * time.Millisecond)
			runs++
			return nil
		})
		if !errors.Is(err, context.Canceled) || runs != 3 {
			t.Errorf("got %v after %d runs, want context.Canceled after 3", err, runs)
		}
	})
}

func TestSlowReleasesOfOneLockEndTogetherInABubble(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := locktest.Start(t)
		faults := locktest.NewFaults()
		k := acquire(t, s.Locker(t, nil, faults), resource)
		faults.Delay(time.Second + time.Microsecond) // so that a poll would end later
		ends := make(chan time.Time)
		for range 3 {
			go func() {
				if err := k.Release(t.Context()); err != nil {
					t.Error(err)
				}
				ends <- time.Now()
			}()
		}
		if first, _, last := <-ends, <-ends, <-ends; !last.Equal(first) || s.Held(resource) {
			t.Errorf("the releases ended %v apart, held %t; want the lock to be released", last.Sub(first), s.Held(resource))
		}
	})
}

// A quorum's Close does not wait for a slow node, and synctest.Test panics if a request is still delayed.
func TestBubbleEndsWhileANodeOfAQuorumIsSlow(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			faults := locktest.NewFaults()
			faults.Delay(delay)
			nodes := []redis.UniversalClient{locktest.Start(t).Client(t, faults), locktest.Start(t).Client(t), locktest.Start(t).Client(t)}
			l, err := fencedlock.NewQuorum(nodes, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = l.Close() }()
			if err := l.Do(t.Context(), resource, nil, func(context.Context, fencedstore.Fence) error { return nil }); err != nil {
				t.Errorf("with a delay of %v: got %v, want the other two nodes to grant the lock", delay, err)
			}
		})
	}
}

func TestStolenLockLastsForSimulatedYears(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := locktest.Start(t)
		s.Steal(t, resource)
		synctest.Sleep(10 * 365 * 24 * time.Hour)
		if _, err := s.Locker(t, nil).TryAcquire(t.Context(), resource, nil); !errors.Is(err, fencedlock.ErrHeld) {
			t.Errorf("got %v, want ErrHeld", err)
		}
	})
}
