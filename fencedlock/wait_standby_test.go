package fencedlock

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestWaiterIsServedBesideAProcessThatLoops(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		withLatency(d, time.Millisecond)
		jobs, stop := loopJobs(t, d.locker(t, Options{}), "r", 200*time.Millisecond)
		defer stop()
		for range 20 {
			pass(330 * time.Millisecond)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			before := jobs.Load()
			err := d.locker(t, Options{}).Do(ctx, "r", nil, noWork)
			if passed := jobs.Load() - before; err != nil || passed > 2 {
				t.Errorf("%v after %d jobs of the other process", err, passed)
			}
			cancel()
		}
	})
}

// standbys queues n Lockers for "r" in order, and waits until their polling has slowed down.
func standbys(t *testing.T, d deployment, n int) (got []chan *Lock) {
	t.Helper()
	for range n {
		got = append(got, make(chan *Lock, 1))
		queueUp(t, d.locker(t, Options{}), t.Context(), got[len(got)-1])
		pass(time.Millisecond)
	}
	pass(time.Second)
	return got
}

func TestIdleStandbysAskEveryTwoSecondsAndAreWokenInOrder(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		const n, idle = 5, time.Minute
		holder := mustAcquire(t, d.locker(t, Options{}), "r")
		waiting := standbys(t, d, n)
		d[0].ResetCounts()
		pass(idle)
		if asked := d[0].Count(backendtest.Acquire) + d[0].Count(backendtest.Propose); asked > n*int(idle/(2*time.Second)) {
			t.Errorf("%d standbys asked %d times in %v", n, asked, idle)
		}
		for i, got := range waiting {
			start := time.Now()
			if err := holder.Release(t.Context()); err != nil {
				t.Fatal(err)
			}
			holder = <-got
			if time.Since(start) > waitqueue.FirstPoll {
				t.Errorf("standby %d was served after %v", i, time.Since(start))
			}
			pass(time.Second)
		}
	})
}

func TestIdleStandbyReplacesACrashedHolderWhenItsLeaseEnds(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		holder := mustAcquire(t, d.locker(t, Options{}), "r")
		got := standbys(t, d, 1)[0]
		pass(time.Minute)
		crash(holder)
		end := d[0].Current().Until
		<-got
		if backendtest.Now() < end || backendtest.Now() > end+waitqueue.FirstPoll {
			t.Errorf("replaced %v after the end of the lease", backendtest.Now()-end)
		}
	})
}

func TestStoppedWaiterOfAQuorumCostsOneFirstLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(3))
		holder := mustAcquire(t, d.locker(t, Options{}), "r")
		synctest.Wait()
		d.each(func(m *backendtest.Memory) {
			m.Edit(func(model *backendtest.Model) { model.Listeners[DefaultPrefix+"wake:stopped"] = make(chan string, 10) })
			for holder, waker := range map[string]string{"a": "!dead", "b": "!stopped"} {
				m.Do(t.Context(), &backendtest.Call{Op: backendtest.Propose, Keys: backendtest.Keys("r"), Holder: holder, Rank: 1, Waker: waker})
			}
		})
		got := standbys(t, d, 1)[0]
		start := time.Now()
		if err := holder.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := d.locker(t, Options{}).TryAcquire(t.Context(), "r", nil); !errors.Is(err, ErrHeld) {
			t.Errorf("TryAcquire: got %v, want it not to overtake", err)
		}
		<-got
		if time.Since(start) < backend.FirstLease || time.Since(start) > backend.FirstLease+waitqueue.FirstPoll {
			t.Errorf("served after %v", time.Since(start))
		}
	})
}

func TestWaiterThatGivesUpKeepsNobodyOut(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		l := d.locker(t, Options{})
		holder := mustAcquire(t, l, "r")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := d.locker(t, Options{}).Acquire(ctx, "r", nil); !errors.Is(err, ErrHeld) {
			t.Fatalf("got %v, want ErrHeld", err)
		}
		synctest.Wait()
		if err := errors.Join(holder.Release(t.Context()), l.TryDo(t.Context(), "r", nil, noWork)); err != nil {
			t.Error(err)
		}
	})
}

func TestLockOfAVanishedProcessEndsAtMaxHold(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		for _, c := range []struct{ maxHold, keepFor, vanishAt, want time.Duration }{
			{time.Second, 0, 0, time.Second},
			{time.Second, 0, 900 * time.Millisecond, time.Second},
			{time.Millisecond, 0, 0, backend.FirstLease},
			{time.Second, 10 * time.Second, 900 * time.Millisecond, 10 * time.Second},
			{45 * time.Second, 0, 40 * time.Second, 45 * time.Second},
			{time.Hour, 0, 0, DefaultTTL},
		} {
			start := time.Now()
			k, err := d.locker(t, Options{}).Acquire(t.Context(), "r", &AcquireOptions{MaxHold: c.maxHold, KeepFor: c.keepFor})
			pass(c.vanishAt)
			if err != nil || k.Err() != nil {
				t.Fatalf("%+v: got %v from Acquire and %v from Err, want no error from either", c, err, k.Err())
			}
			crash(k)
			next := mustAcquire(t, d.locker(t, Options{}), "r")
			if took := time.Since(start); took < c.want || took > c.want+c.want/40+10*time.Millisecond {
				t.Errorf("%+v: free after %v", c, took)
			}
			_ = next.Release(t.Context())
			synctest.Wait()
		}
	})
}

// The next waiter of the same Locker can inherit a holder's lease. Here the holder releases just
// before its MaxHold, so that lease is nearly over. The waiter must not count on a full TTL.
func TestTurnDoesNotInheritALeaseThatEndsAtMaxHold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		first, l := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r"), testLocker(t, m, newSkewed(), nil)
		got := make(chan *Lock, 1)
		go func() {
			k, _ := l.Acquire(t.Context(), "r", &AcquireOptions{MaxHold: time.Minute})
			got <- k
		}()
		synctest.Wait()
		_ = first.Release(t.Context())
		k := <-got
		pass(59 * time.Second)
		queueUp(t, l, t.Context(), got)
		if err := errors.Join(k.Renew(t.Context()), k.Release(t.Context())); err != nil {
			t.Fatal(err)
		}
		if believed, left := (<-got).Remaining(), m.Current().Until-backendtest.Now(); believed > left {
			t.Errorf("the next holder relies on %v, and Redis has %v", believed, left)
		}
	})
}

func TestManyStandbysThatStartTogetherDoNotMakeAQuorumRefuseCalls(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		d, names := deployment(fakeQuorum(3)), numbered(5000)
		if _, err := d.locker(t, Options{}).AcquireMany(t.Context(), names, nil); err != nil {
			t.Fatal(err)
		}
		const trip = 50 * time.Millisecond
		withLatency(d, trip)
		l := d.locker(t, Options{})
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for _, name := range names {
			wg.Go(func() { _, _ = l.Acquire(ctx, name, nil) })
		}
		synctest.Wait()
		start := time.Now()
		if _, err := l.TryAcquire(ctx, "r", nil); err != nil || time.Since(start) != trip {
			t.Errorf("got %v after %v, want the lock at the first attempt", err, time.Since(start))
		}
		withLatency(d, 0)
		cancel()
		wg.Wait()
	})
}

func TestSplitVoteDoesNotWaitForANodeThatIsKnownToBeDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(3))
		d[2].Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
		d[1].Steal("r")
		l := d.locker(t, Options{})
		_, _ = l.TryAcquire(t.Context(), "r", nil) // learns that node 2 hangs
		for range 10 {
			pass(5 * time.Second) // so that the node is tried again
			start := time.Now()
			if _, err := l.TryAcquire(t.Context(), "r", nil); !errors.Is(err, ErrHeld) || time.Since(start) > DefaultCommandTimeout/4 {
				t.Fatalf("got %v after %v, want ErrHeld at once", err, time.Since(start))
			}
		}
	})
}

func TestFirstAcquireWaitsUntilANewQuorumVotes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(3))
		d.each((*backendtest.Memory).Restart)
		l := quorumLocker(t, d, newSkewed(), nil)
		if _, err := l.TryAcquire(t.Context(), "r", nil); !errors.Is(err, ErrUnavailable) {
			t.Errorf("TryAcquire: got %v, want ErrUnavailable", err)
		}
		if err := quorumLocker(t, d, newSkewed(), nil).Do(t.Context(), "r", nil, noWork); err != nil {
			t.Error(err)
		}
	})
}
