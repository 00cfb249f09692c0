package lease

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
)

// 10,000 leases are due for renewal twice a second, but the backend can renew each only every 3.5
// s. The scheduler must renew the most urgent first, so that none expires. Not parallel, because it
// counts goroutines.
func TestOverloadRenewsWhoIsClosestToItsEnd(t *testing.T) {
	t.Run("one server", func(t *testing.T) { overload(t, "") })
	t.Run("of several", func(t *testing.T) { overload(t, "one") })
}

func overload(t *testing.T, server string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		const n, ttl, trip = 10_000, 10 * time.Second, 700 * time.Millisecond
		s, b := newTestScheduler(t)
		b.Router = func(string) string { return server }
		b.BeforeBatch = func(context.Context, []*backendtest.Call) error { <-time.After(trip); return nil }
		before := runtime.NumGoroutine()
		locks := make([]*Lease, n)
		for i := range locks {
			locks[i] = hold(t, s, Terms{TTL: ttl, RenewEvery: 500 * time.Millisecond})
		}
		const length = 30 * time.Second
		least, most := ttl, 0
		for range length / time.Second {
			<-time.After(time.Second)
			most = max(most, runtime.NumGoroutine()-before)
			for _, k := range locks {
				left, _ := k.Remaining()
				least = min(least, left)
			}
		}
		if least < ttl/3 {
			t.Errorf("the least of the leases has %v left, want a third of %v", least, ttl)
		}
		trips, room := b.Batches(), int(length/trip)*maxSenders
		if got := b.Count(backendtest.Renew); trips < room*9/10 || got < trips*backend.MaxBatch*9/10 {
			t.Errorf("%d renewals in %d round trips, there was time for %d", got, trips, room)
		}
		if most > 2*maxSenders+5 {
			t.Errorf("%d goroutines more", most)
		}
	})
}

// The server is slow: every renewal takes 1.5 times the command timeout. Still, no lease may come
// close to expiry.
func TestSlowServerOfSeveralLosesNoLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const ttl = 30 * time.Second
		s, b := newTestScheduler(t)
		b.Router = func(string) string { return "one" }
		b.BeforeBatch = func(_ context.Context, calls []*backendtest.Call) error {
			if calls[0].Op == backendtest.Renew {
				<-time.After(3 * backendtest.Timeouts.Command / 2)
			}
			return nil
		}
		leases := make([]*Lease, 30)
		for i := range leases {
			leases[i] = hold(t, s, Terms{TTL: ttl, RenewEvery: 500 * time.Millisecond})
			<-time.After(10 * time.Millisecond)
		}
		for second := range 120 {
			<-time.After(time.Second)
			for _, l := range leases {
				if left, err := l.Remaining(); left < ttl*2/3 {
					t.Fatalf("after %d s a lease has %v left, %v; want two thirds of %v", second, left, err, ttl)
				}
			}
		}
	})
}

func TestWaitForASenderEndsWithTheLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const ttl = 3 * time.Second
		s, _ := newTestScheduler(t)
		terms := termsFor(ttl)
		s.mu.Lock()
		q := s.queueFor("")
		q.senders = maxSenders
		s.mu.Unlock()
		k, released := hold(t, s, terms), hold(t, s, terms)
		start := time.Now()
		<-time.After(ttl / 2)
		if err := released.Release(errReleased); err != nil {
			t.Error(err)
		}
		<-k.Done()
		if got, want := time.Since(start), ttl-Margin(ttl); got != want || !errors.Is(k.Err(), lossError(Expired)) {
			t.Errorf("%v after %v, want %v", k.Err(), got, want)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if n := s.timers.Len() + q.ready.Len(); n > 0 {
			t.Errorf("%d places left", n)
		}
	})
}

func TestSchedulerEndsByItselfAndStartsAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, _ := newTestScheduler(t)
		terms := termsFor(time.Hour)
		for range 3 {
			k := hold(t, s, terms)
			if err := k.Release(errReleased); err != nil {
				t.Fatal(err)
			}
			<-time.After(MaxSleep)
			synctest.Wait()
			s.mu.Lock()
			running := s.running
			s.mu.Unlock()
			if running {
				t.Error("the goroutine sleeps on without a lock")
			}
		}
	})
}

// Moving the renewal timer earlier is expensive, because it wakes an OS thread. Locks that are held
// only briefly must rarely cause that.
func TestShortTenuresDoNotHurryTheScheduler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, _ := newTestScheduler(t)
		terms := termsFor(600 * time.Millisecond)
		hurries := 0
		for range 1000 {
			s.mu.Lock()
			before := s.wakeAt
			s.mu.Unlock()
			k := hold(t, s, terms)
			s.mu.Lock()
			if s.wakeAt < before || before < s.now().Mono {
				hurries++
			}
			s.mu.Unlock()
			<-time.After(2 * time.Millisecond)
			if err := k.Release(errReleased); err != nil {
				t.Fatal(err)
			}
			<-time.After(11 * time.Millisecond)
		}
		if hurries > 5 {
			t.Errorf("the timer was hurried by %d of 1000 tenures", hurries)
		}
		<-time.After(4 * time.Second)
		synctest.Wait()
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.running {
			t.Error("the goroutine does not end")
		}
	})
}
