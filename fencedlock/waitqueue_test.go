package fencedlock

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
	"github.com/fenced-go/fenced/fencedstore"
)

func TestTurnsOfOneProcessArePassedInMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		s := &claims{claim: noWork}
		first := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		var mu sync.Mutex
		var order []*Locker
		last, inside := first.Fence().ID, 0
		holders := map[string]bool{}
		var wg sync.WaitGroup
		for range 8 {
			l := testLocker(t, m, newSkewed(), &Options{Stores: []fencedstore.Claimer{s}})
			for range 8 {
				wg.Go(func() {
					k := mustAcquire(t, l, "r")
					ctx, cancel := k.Context(t.Context())
					defer cancel()
					mu.Lock()
					inside++
					if inside != 1 || k.Fence().ID <= last || holders[k.Fence().Holder] {
						t.Errorf("%d inside, fence %v after %d", inside, k.Fence(), last)
					}
					last = k.Fence().ID
					holders[k.Fence().Holder] = true
					order = append(order, l)
					mu.Unlock()
					pass(time.Millisecond)
					mu.Lock()
					inside--
					mu.Unlock()
					if k.Err() != nil || ctx.Err() != nil {
						t.Errorf("lost: %v", k.Err())
					}
					if err := k.Release(t.Context()); err != nil || !errors.Is(context.Cause(ctx), ErrReleased) {
						t.Errorf("Release: %v, cause %v", err, context.Cause(ctx))
					}
				})
			}
			synctest.Wait()
		}
		if m.Queued() != 8 {
			t.Errorf("%d in the queue, want one of each Locker", m.Queued())
		}
		m.ResetCounts()
		if err := first.Release(t.Context()); err != nil {
			t.Error(err)
		}
		wg.Wait()
		if n := m.Count(backendtest.Acquire) + m.Count(backendtest.Release) + m.Count(backendtest.Renew); n > 32 {
			t.Errorf("%d questions for 64 turns", n)
		}
		for i := range order {
			if order[i] != order[i/8*8] {
				t.Fatalf("turn %d went to another process", i)
			}
		}
		if len(s.claimed()) != 64 || m.Live() != 0 || m.Queued() != 0 {
			t.Errorf("%d claims, %d locks and %d waiters left", len(s.claimed()), m.Live(), m.Queued())
		}
	})
}

// waitInLine locks "r" with another Locker, and starts n waiters on l. It returns a channel for
// their errors.
func waitInLine(t *testing.T, m *backendtest.Memory, l *Locker, n int) <-chan error {
	t.Helper()
	mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
	told := make(chan error, n)
	for range n {
		go func() {
			_, err := l.Acquire(t.Context(), "r", nil)
			told <- err
		}()
	}
	pass(time.Second)
	return told
}

func TestWaitersLearnTogetherThatRedisIsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		told := waitInLine(t, m, testLocker(t, m, newSkewed(), &Options{MaxOutage: 15 * time.Second}), 50)
		m.Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		var first time.Time
		for i := range 50 {
			if err := <-told; !errors.Is(err, ErrUnavailable) {
				t.Errorf("got %v, want ErrUnavailable", err)
			}
			if i == 0 {
				first = time.Now()
			}
		}
		if later := time.Since(first); later > 0 {
			t.Errorf("the last of 50 was told %v after the first", later)
		}
		m.Fault(nil)
	})
}

func TestWaiterOfARedisThatIsDownIsNotToldWhoHeldBefore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{MaxOutage: 15 * time.Second})
		told := waitInLine(t, m, l, 1)
		m.Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		_, err := l.Acquire(ctx, "r", nil)
		if !errors.Is(err, ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrHeld) {
			t.Errorf("got %v, want ErrUnavailable and context.DeadlineExceeded, and not ErrHeld", err)
		}
		if err := <-told; !errors.Is(err, ErrUnavailable) {
			t.Errorf("the first in the line got %v, want ErrUnavailable", err)
		}
		m.Fault(nil)
	})
}

// Redis goes down during the wait. If the error matched ErrHeld, the caller would mistake the
// outage for contention.
func TestFirstWaiterOfARedisThatIsDownIsNotToldWhoHeldBefore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), nil)
		mustAcquire(t, l, "r")
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		time.AfterFunc(time.Second, func() { m.Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown }) })
		_, err := l.Acquire(ctx, "r", nil)
		if !errors.Is(err, ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrHeld) {
			t.Errorf("got %v, want ErrUnavailable and context.DeadlineExceeded, and not ErrHeld", err)
		}
		m.Fault(nil)
	})
}

func TestProcessHasAtMostEightTurnsInARow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		turns := map[*Locker]int{}
		var mu sync.Mutex
		var last *Locker
		row, most := 0, 0
		var wg sync.WaitGroup
		for i := range 3 {
			l := testLocker(t, m, newSkewed(), nil)
			for range []int{1, 5, 30}[i] {
				wg.Go(func() {
					for {
						k, err := l.Acquire(ctx, "r", nil)
						if err != nil {
							return
						}
						mu.Lock()
						turns[l]++
						row++
						if last != l {
							row = 1
						}
						last, most = l, max(most, row)
						mu.Unlock()
						pass(time.Millisecond)
						if err := k.Release(t.Context()); err != nil {
							t.Errorf("Release: %v", err)
						}
					}
				})
			}
		}
		wg.Wait()
		// The limit is 8 turns in a row. The very first acquire skips the queue, and can add one
		// more.
		if most > 1+8 || len(turns) != 3 {
			t.Errorf("%d turns in a row, %d Lockers were served", most, len(turns))
		}
		for _, n := range turns {
			if n < 100 {
				t.Errorf("a Locker had %d turns", n)
			}
		}
		if m.Live() != 0 || m.Queued() != 0 {
			t.Errorf("%d locks and %d waiters left", m.Live(), m.Queued())
		}
	})
}

func TestLongWorkDoesNotKeepTheOthersOutOfTheQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		first := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		l := testLocker(t, m, newSkewed(), nil)
		got, other := make(chan *Lock, 2), make(chan *Lock, 1)
		queueUp(t, l, t.Context(), got)
		queueUp(t, l, t.Context(), got)
		if err := first.Release(t.Context()); err != nil {
			t.Error(err)
		}
		k := <-got
		pass(time.Minute) // the second has queued by then
		queueUp(t, testLocker(t, m, newSkewed(), nil), t.Context(), other)
		if m.Queued() != 2 {
			t.Errorf("%d in the queue", m.Queued())
		}
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}
		if k = <-got; k.Release(t.Context()) != nil {
			t.Error("the second was not served in its order")
		}
		if k = <-other; k.Release(t.Context()) != nil {
			t.Error("not released")
		}
	})
}

// A holder has not noticed that its lock was force-released. Its Release must not pass the lost
// lock to another waiter of the same Locker.
func TestNoTurnBeginsLongAfterRedisWasAsked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		first := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		l, operator := testLocker(t, m, newSkewed(), nil), testLocker(t, m, newSkewed(), nil)
		got := make(chan *Lock, 1)
		wait := func() { got <- mustAcquire(t, l, "r") }
		go wait()
		pass(time.Second)
		if err := first.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		head := <-got
		pass(5 * time.Second) // the next renewal is later
		if err := operator.ForceRelease(t.Context(), "r", head.Fence().ID); err != nil {
			t.Fatal(err)
		}
		other := mustAcquire(t, operator, "r")
		go wait()
		synctest.Wait()
		if err := head.Release(t.Context()); !errors.Is(err, ErrLost) {
			t.Errorf("who was ended by force is told %v", err)
		}
		pass(time.Second)
		select {
		case k := <-got:
			t.Errorf("%v began after the release by force, while %v is at work", k, other)
			return
		default:
		}
		if err := other.Release(t.Context()); err != nil {
			t.Error(err)
		}
		if k := <-got; k.Fence().ID <= other.Fence().ID {
			t.Errorf("%v came after %v", k, other)
		}
	})
}

func TestTurnDoesNotInheritALongerLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		first := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		l := testLocker(t, m, newSkewed(), nil)
		got := make(chan *Lock, 2)
		for _, d := range []time.Duration{time.Minute, time.Second} {
			go func() {
				k, err := l.Acquire(t.Context(), "r", &AcquireOptions{TTL: d})
				if err != nil {
					t.Error(err)
				}
				got <- k
			}()
			pass(100 * time.Millisecond)
		}
		if err := first.Release(t.Context()); err != nil {
			t.Error(err)
		}
		head := <-got
		if err := head.Renew(t.Context()); err != nil { // sets the lease to a minute
			t.Error(err)
		}
		if err := head.Release(t.Context()); err != nil {
			t.Error(err)
		}
		<-got
		if left := m.Current().Until - time.Duration(time.Now().UnixNano()); left > time.Second {
			t.Errorf("with a TTL of a second, the lock ends in %v", left)
		}
	})
}

func TestCancelsLeaveNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		seed := uint64(time.Now().UnixNano())
		rnd := rand.New(rand.NewPCG(seed, 2))
		var served, cancelled int
		var mu sync.Mutex
		var wg sync.WaitGroup
		for range 4 {
			l := testLocker(t, m, newSkewed(), nil)
			for range 5 {
				waits := make([]time.Duration, 60)
				for i := range waits {
					waits[i] = time.Duration(rnd.IntN(60_000)) * time.Microsecond
				}
				wg.Go(func() {
					for _, d := range waits {
						ctx, cancel := context.WithTimeout(t.Context(), d)
						k, err := l.Acquire(ctx, "r", nil)
						mu.Lock()
						if err != nil {
							cancelled++
						} else {
							served++
						}
						mu.Unlock()
						if err == nil {
							pass(2 * time.Millisecond)
							if err := k.Release(t.Context()); err != nil {
								t.Errorf("Release: %v", err)
							}
						} else if !errors.Is(err, context.DeadlineExceeded) {
							t.Errorf("Acquire: %v", err)
						}
						cancel()
					}
				})
			}
		}
		wg.Wait()
		synctest.Wait()
		if served < 100 || cancelled < 100 || m.Live() != 0 || m.Queued() != 0 {
			t.Errorf("%d served, %d cancelled; %d locks and %d waiters left", served, cancelled, m.Live(), m.Queued())
		}
		start := time.Now()
		if k := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r"); time.Since(start) != 0 || k.Release(t.Context()) != nil {
			t.Errorf("the next waited for %v", time.Since(start))
		}
	})
}

func TestProcessThatDiesInItsBlockCostsOneTTL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		first := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		dies := testLocker(t, m, newSkewed(), nil)
		got, next := make(chan *Lock, 3), make(chan *Lock, 1)
		for range 3 {
			queueUp(t, dies, t.Context(), got)
		}
		queueUp(t, testLocker(t, m, newSkewed(), nil), t.Context(), next)
		if err := first.Release(t.Context()); err != nil {
			t.Error(err)
		}
		k := <-got
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}
		k = <-got
		crash(k)
		start := time.Now()
		if n := <-next; n.Fence().ID <= k.Fence().ID || time.Since(start) > DefaultTTL+waitqueue.FirstPoll {
			t.Errorf("fence %d after %d, after %v", n.Fence().ID, k.Fence().ID, time.Since(start))
		}
	})
}

// This test is for the race detector: one goroutine may pass the lock to another that is just
// starting to wait.
func TestCallersOfOneLockerMeetAtAnyMoment(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), nil)
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				for range 200 {
					if err := mustAcquire(t, l, "r").Release(t.Context()); err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
	})
}
