package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
	"github.com/fenced-go/fenced/fencedstore"
)

// queueUp starts a waiter and returns when it is in the queue.
func queueUp(t *testing.T, l *Locker, ctx context.Context, got chan<- *Lock) { //nolint:revive // t comes first in tests
	t.Helper()
	go func() {
		k, err := l.Acquire(ctx, "r", nil)
		if err != nil {
			k = nil
			if ctx.Err() == nil {
				t.Errorf("Acquire: %v", err)
			}
		}
		got <- k
	}()
	synctest.Wait()
}

func TestWaitersAreServedInTheOrderOfArrival(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		first := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		var lockers []*Locker
		var order []chan *Lock
		for range 10 {
			l := testLocker(t, m, newSkewed(), nil)
			c := make(chan *Lock, 1)
			queueUp(t, l, t.Context(), c)
			lockers, order = append(lockers, l), append(order, c)
		}
		pass(time.Minute)
		if m.Queued() != 10 {
			t.Errorf("%d in the queue", m.Queued())
		}
		last := first
		for i, c := range order {
			start, asked := time.Now(), m.Count(backendtest.Acquire)
			if err := last.Release(t.Context()); err != nil {
				t.Error(err)
			}
			k := <-c
			if k == nil || k.locker != lockers[i] || k.Fence().ID <= last.Fence().ID || time.Since(start) != 0 {
				t.Fatalf("waiter %d: %v after %v", i, k, time.Since(start))
			}
			if n := m.Count(backendtest.Acquire) - asked; n > 1 {
				t.Errorf("waiter %d asked %d times after it was woken", i, n)
			}
			last = k
		}
		if err := last.Release(t.Context()); err != nil || m.Live() != 0 {
			t.Errorf("%v, %d locks left", err, m.Live())
		}
	})
}

func TestTryAcquireDoesNotOvertake(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		dead, waits, tries := testLocker(t, m, newSkewed(), &Options{TTL: ttl}), testLocker(t, m, newSkewed(), nil), testLocker(t, m, newSkewed(), nil)
		k := mustAcquire(t, dead, "r")
		got := make(chan *Lock, 1)
		queueUp(t, waits, t.Context(), got)
		m.Edit(func(model *backendtest.Model) {
			delete(model.Locks, k.lease.Key()) // the lease ends; nobody has noticed
		})
		if _, err := tries.TryAcquire(t.Context(), "r", nil); !errors.Is(err, ErrHeld) {
			t.Errorf("TryAcquire: %v", err)
		}
		start := time.Now()
		if next := <-got; next == nil || time.Since(start) != 0 {
			t.Errorf("the waiter got %v after %v, want a lock at once", next, time.Since(start))
		}
		if m.Queued() != 0 {
			t.Error("TryAcquire queued")
		}
	})
}

// Waiting for a lock and holding it briefly must cost at most three Redis requests: join the queue,
// confirm the grant, and release.
func TestShortWorkAfterAWaitIsThreeQuestions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		last := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		lockers := []*Locker{testLocker(t, m, newSkewed(), nil), testLocker(t, m, newSkewed(), nil)}
		got := make(chan *Lock, 1)
		queueUp(t, lockers[0], t.Context(), got)
		for i := range 20 {
			if err := last.Release(t.Context()); err != nil {
				t.Fatal(err)
			}
			last = <-got
			if i == 10 {
				m.ResetCounts() // both Lockers listen now
			}
			pass(time.Millisecond)
			queueUp(t, lockers[(i+1)%2], t.Context(), got)
		}
		if n := m.Count(backendtest.Acquire) + m.Count(backendtest.Release) + m.Count(backendtest.Renew); n > 3*9+1 {
			t.Errorf("%d questions for 9 turns", n)
		}
		if err := last.Release(t.Context()); err != nil {
			t.Error(err)
		}
		if k := <-got; k.Release(t.Context()) != nil {
			t.Error("the last was not released")
		}
	})
}

func TestFirstLeaseIsExtendedBeforeWorkBegins(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		first := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		got := make(chan *Lock, 1)
		queueUp(t, testLocker(t, m, newSkewed(), &Options{TTL: 10 * time.Second}), t.Context(), got)
		if err := first.Release(t.Context()); err != nil {
			t.Error(err)
		}
		k := <-got
		if left := k.Remaining(); left < 9*time.Second || m.Count(backendtest.Renew) != 0 {
			t.Errorf("%v left after %d renewals", left, m.Count(backendtest.Renew))
		}
		pass(time.Minute)
		if k.Err() != nil {
			t.Error(k.Err())
		}
	})
}

// A waiter's own estimate of its lease must never exceed the lease in Redis. The loop varies the
// time between the waiter's last poll and the grant.
func TestLeaseAfterAWaitNeverEndsLaterThanRedisSays(t *testing.T) {
	t.Parallel()
	for wait := time.Millisecond; wait < 3*time.Second; wait += 37 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			m := backendtest.NewMemory()
			m.After = func(context.Context, *backendtest.Call) error { pass(3 * time.Millisecond); return nil }
			first := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
			got := make(chan *Lock, 1)
			queueUp(t, testLocker(t, m, newSkewed(), nil), t.Context(), got)
			pass(wait)
			if err := first.Release(t.Context()); err != nil {
				t.Error(err)
			}
			k := <-got
			end := m.Current().Until
			if believed := time.Duration(time.Now().Add(k.Remaining()).UnixNano()); believed > end || k.Remaining() < DefaultTTL/2 {
				t.Errorf("after a wait of %v: believed until %v, ends %v", wait, believed, end)
			}
		})
	}
}

func TestStoresFindTheFullLeaseAfterAWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		first := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		s := &claims{claim: func(ctx context.Context, _ fencedstore.Fence) error {
			if left, _ := fencedstore.Remaining(ctx); left < ttl/2 {
				t.Errorf("a store was told of %v", left)
			}
			return nil
		}}
		got := make(chan *Lock, 1)
		queueUp(t, testLocker(t, m, newSkewed(), &Options{TTL: 10 * time.Second, Stores: []fencedstore.Claimer{s}}), t.Context(), got)
		if err := first.Release(t.Context()); err != nil {
			t.Error(err)
		}
		if k := <-got; k.Remaining() < 9*time.Second || len(s.claimed()) != 1 {
			t.Errorf("%v left, claimed %v", k.Remaining(), s.claimed())
		}
	})
}

func TestLostWakeUpCostsLessThanAFirstLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		m.DropMessages.Store(true)
		k := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		got := make(chan *Lock, 1)
		for range 20 {
			queueUp(t, testLocker(t, m, newSkewed(), nil), t.Context(), got)
			pass(time.Millisecond)
			start := time.Now()
			if err := k.Release(t.Context()); err != nil {
				t.Error(err)
			}
			k = <-got
			if time.Since(start) > 2*waitqueue.FirstPoll {
				t.Errorf("the waiter noticed after %v", time.Since(start))
			}
		}
	})
}

func TestWaiterThatNobodyCanTellAsks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		m.RefuseSubscribe.Store(true)
		k := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		got := make(chan *Lock, 1)
		queueUp(t, testLocker(t, m, newSkewed(), nil), t.Context(), got)
		pass(10 * time.Second)
		if m.Queued() != 1 || m.Count(backendtest.Acquire) < 20 {
			t.Errorf("%d in the queue, asked %d times", m.Queued(), m.Count(backendtest.Acquire))
		}
		start := time.Now()
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}
		if k := <-got; k == nil || time.Since(start) > backend.FirstLease {
			t.Errorf("got %v after %v, want a lock within %v", k, time.Since(start), backend.FirstLease)
		}
	})
}

func TestFrozenWaiterAheadCostsOneFirstLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		k := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		// Queue a paused waiter, which is subscribed but never reads its messages.
		c := &backendtest.Call{
			Op: backendtest.Acquire, Keys: backendtest.Keys("r"), Holder: "frozen", TTL: time.Hour, Entry: &backend.QueueEntry{Waker: "!frozen", TTL: time.Hour},
		}
		m.Edit(func(model *backendtest.Model) {
			model.Listeners[DefaultPrefix+"wake:frozen"] = make(chan string, 10)
		})
		m.Do(t.Context(), c)
		got := make(chan *Lock, 1)
		queueUp(t, testLocker(t, m, newSkewed(), nil), t.Context(), got)
		pass(time.Minute)
		start := time.Now()
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}
		if k := <-got; k == nil || time.Since(start) > backend.FirstLease+backend.FirstLease/2 {
			t.Errorf("got %v after %v, want a lock within %v", k, time.Since(start), backend.FirstLease+backend.FirstLease/2)
		}
	})
}

func TestDeadWaiterAheadCostsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		k := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		for i := range 5 {
			m.Do(t.Context(), &backendtest.Call{
				Op: backendtest.Acquire, Keys: backendtest.Keys("r"), Holder: fmt.Sprint("dead", i), TTL: time.Hour, Entry: &backend.QueueEntry{Waker: "!dead", TTL: time.Hour},
			})
		}
		got := make(chan *Lock, 1)
		queueUp(t, testLocker(t, m, newSkewed(), nil), t.Context(), got)
		start := time.Now()
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}
		if k := <-got; k == nil || time.Since(start) != 0 {
			t.Errorf("got %v after %v, want a lock at once", k, time.Since(start))
		}
	})
}

func TestWaiterThatGivesUpLeavesTheQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		k := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		l := testLocker(t, m, newSkewed(), nil)
		ctx, cancel := context.WithCancel(t.Context())
		gone, got := make(chan *Lock, 1), make(chan *Lock, 1)
		queueUp(t, l, ctx, gone)
		queueUp(t, l, t.Context(), got)
		cancel()
		if <-gone != nil {
			t.Error("a cancelled waiter got the lock")
		}
		synctest.Wait()
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}
		start := time.Now()
		if k := <-got; k == nil || time.Since(start) != 0 {
			t.Errorf("got %v after %v, want a lock at once", k, time.Since(start))
		}
	})
}

func TestGrantToAWaiterThatGivesUpIsPassedOn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		k := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		ctx, cancel := context.WithCancel(t.Context())
		gone, got := make(chan *Lock, 1), make(chan *Lock, 1)
		leaver := testLocker(t, m, newSkewed(), nil)
		queueUp(t, leaver, ctx, gone)
		queueUp(t, testLocker(t, m, newSkewed(), nil), t.Context(), got)
		m.DropMessages.Store(true) // the first waiter misses its wake-up
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}
		cancel()
		<-gone
		m.DropMessages.Store(false)
		start := time.Now()
		if k := <-got; k == nil || time.Since(start) > 2*waitqueue.FirstPoll {
			t.Errorf("got %v after %v, want a lock within %v", k.Fence(), time.Since(start), 2*waitqueue.FirstPoll)
		}
	})
}

func TestCloseEndsWaitsAndLeavesTheQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		l := testLocker(t, m, newSkewed(), nil)
		var wg sync.WaitGroup
		for range 5 {
			wg.Go(func() {
				if _, err := l.Acquire(t.Context(), "r", nil); !errors.Is(err, ErrClosed) {
					t.Errorf("Acquire: %v", err)
				}
			})
		}
		synctest.Wait()
		if m.Queued() == 0 {
			t.Error("nobody queued")
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
		wg.Wait()
		if m.Queued() != 0 {
			t.Errorf("%d in the queue", m.Queued())
		}
	})
}

func TestListeningEndsAWhileAfterTheLastWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		k := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		got := make(chan *Lock, 1)
		l := testLocker(t, m, newSkewed(), nil)
		queueUp(t, l, t.Context(), got)
		pass(2 * waitqueue.IdleTimeout)
		if !l.waiters.Active("") {
			t.Error("it does not listen while it waits")
		}
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}
		k = <-got
		pass(waitqueue.IdleTimeout + 2*backend.PingInterval)
		if l.waiters.Active("") || m.Subscribers() != 0 {
			t.Error("it listens without waiters")
		}
		queueUp(t, l, t.Context(), got)
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}
		start := time.Now()
		if k := <-got; k == nil || time.Since(start) != 0 {
			t.Errorf("later: %v after %v", k, time.Since(start))
		}
	})
}

func TestUnfairWaitersNeverQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{Unfair: true})
		k := mustAcquire(t, l, "r")
		got := make(chan *Lock, 1)
		queueUp(t, l, t.Context(), got)
		pass(10 * time.Second)
		if m.Queued() != 0 || l.waiters.Active("") || m.Count(backendtest.Acquire) < 20 {
			t.Errorf("%d in the queue, asked %d times", m.Queued(), m.Count(backendtest.Acquire))
		}
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}
		if k := <-got; k.Release(t.Context()) != nil {
			t.Error("not released")
		}
	})
}

func TestLateQuestionOfAWaiterLeavesNoPlaceInTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		holder := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		l := testLocker(t, m, newSkewed(), nil)
		got := make(chan *Lock, 1)
		queueUp(t, l, t.Context(), got)
		var late *backendtest.Call
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Acquire && c.Entry != nil && late == nil {
				late = new(*c)
				return backend.NoReply(errors.New("i/o timeout"))
			}
			return nil
		})
		pass(time.Second)
		if late == nil {
			t.Fatal("no question")
		}
		if err := holder.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		k := <-got
		if err := k.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		other := testLocker(t, m, newSkewed(), nil)
		next := mustAcquire(t, other, "r")
		m.Do(t.Context(), late)
		pass(5 * time.Second)
		if m.Queued() != 0 {
			t.Errorf("%d in the queue, and nobody waits", m.Queued())
		}
		if err := next.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := other.TryAcquire(t.Context(), "r", nil); err != nil {
			t.Errorf("nobody holds it, nobody waits: %v", err)
		}
	})
}

// deafen breaks sub, and refuses new subscriptions.
func deafen(m *backendtest.Memory, sub backend.Subscription) {
	m.RefuseSubscribe.Store(true)
	sub.Close()
}

func TestWaiterKeepsItsPlaceWhenItsChannelClosesAndOpens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		holder := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		l, next := testLocker(t, m, newSkewed(), nil), testLocker(t, m, newSkewed(), nil)
		first, second := make(chan *Lock, 1), make(chan *Lock, 1)
		queueUp(t, l, t.Context(), first)
		sub := m.LastSubscription()
		queueUp(t, next, t.Context(), second)
		deafen(m, sub)
		pass(time.Second)
		m.RefuseSubscribe.Store(false)
		pass(3 * time.Second)
		if m.Queued() != 2 {
			t.Errorf("%d are queued, want 2", m.Queued())
		}
		for _, turn := range []chan *Lock{first, second} {
			if err := holder.Release(t.Context()); err != nil {
				t.Fatal(err)
			}
			holder = <-turn
		}
		if err := holder.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := testLocker(t, m, newSkewed(), nil).TryAcquire(t.Context(), "r", nil); err != nil {
			t.Errorf("nobody holds it: %v", err)
		}
	})
}

// A waiter loses its subscription, and then gives up. It must still leave the queue, or Redis would
// grant it the lock and block others.
func TestWaiterThatGivesUpAfterItsChannelHasClosedLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		holder := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		l := testLocker(t, m, newSkewed(), nil)
		ctx, giveUp := context.WithCancel(t.Context())
		queueUp(t, l, ctx, make(chan *Lock, 1))
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Acquire {
				return backendtest.ErrDown
			}
			return nil
		})
		deafen(m, m.LastSubscription())
		pass(time.Second)
		giveUp()
		pass(time.Second)
		if n := m.Queued(); n != 0 {
			t.Errorf("%d are queued, want none", n)
		}
		m.Fault(nil)
		if err := holder.Release(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestWaiterWhoseChannelStaysClosedIsServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		busy, rest := context.WithCancel(t.Context())
		var others sync.WaitGroup
		for range 3 {
			l := testLocker(t, m, newSkewed(), nil)
			others.Go(func() {
				for busy.Err() == nil {
					_ = l.Do(busy, "r", nil, func(context.Context, fencedstore.Fence) error { pass(5 * time.Millisecond); return nil })
				}
			})
		}
		pass(time.Second) // until the others have subscribed
		l := testLocker(t, m, newSkewed(), nil)
		mustAcquire(t, l, "other")
		short, end := context.WithTimeout(t.Context(), time.Second)
		_, _ = l.Acquire(short, "other", nil) // waiting opens the subscription
		end()
		got := make(chan *Lock, 1)
		queueUp(t, l, t.Context(), got)
		deafen(m, m.LastSubscription())
		select {
		case k := <-got:
			if err := k.Release(t.Context()); err != nil {
				t.Error(err)
			}
		case <-time.After(time.Minute):
			t.Error("not served in a minute, while others took turns")
		}
		rest()
		others.Wait()
	})
}

// The Pub/Sub connection is refused, or breaks at once. That must not make the waiter poll Redis in
// a tight loop.
func TestWaiterThatCannotListenPollsNoFaster(t *testing.T) {
	t.Parallel()
	for name, harm := range map[string]func(*backendtest.Sharded){
		"refused": func(b *backendtest.Sharded) { b.ConnectErr = backendtest.ErrDown },
		"broken":  func(b *backendtest.Sharded) { b.Fragile = true },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b := &backendtest.Sharded{Memory: backendtest.NewMemory(), Server: "one"}
				harm(b)
				mustAcquire(t, testLocker(t, b.Memory, newSkewed(), nil), "r")
				l := testLocker(t, b, newSkewed(), nil)
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				// Allow 8 polls a second for 10 s. Four are regular, and failed subscriptions may
				// add four more.
				const most = 10 * 8
				b.Fault(func(context.Context, *backendtest.Call) error {
					if b.Count(backendtest.Acquire) > most {
						cancel() // a busy loop would keep the fake clock from advancing
					}
					return nil
				})
				if _, err := l.Acquire(ctx, "r", nil); !errors.Is(err, ErrHeld) {
					t.Errorf("Acquire: %v", err)
				}
				if n := b.Count(backendtest.Acquire); n > most {
					t.Errorf("it has asked %d times within 10 s", n)
				}
				if err := l.Close(); err != nil {
					t.Errorf("Close: %v", err)
				}
			})
		})
	}
}
