package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/quorum"
	"github.com/fenced-go/fenced/fencedstore"
)

// at returns how many of the nodes have the lock k.
func (k *Lock) at(nodes []*backendtest.Memory) (n int) {
	for _, f := range nodes {
		if e := f.Current(); e.Holder == k.lease.Ref().Holder && e.Until > time.Duration(time.Now().UnixNano()) {
			n++
		}
	}
	return n
}

// A node restarts empty while a waiter keeps trying to get the lock. The holder's renewals must
// still restore the lock on that node.
func TestNodesThatRestartGetTheLockBackWhileOthersWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		l, other := quorumLocker(t, nodes, newSkewed(), nil), quorumLocker(t, nodes, newSkewed(), nil)
		k := mustAcquire(t, l, "r")
		pass(time.Minute)
		ctx, cancel := context.WithCancel(t.Context())
		var waits sync.WaitGroup
		waits.Go(func() {
			if _, err := other.Acquire(ctx, "r", nil); !errors.Is(err, ErrHeld) {
				t.Errorf("who waits: %v", err)
			}
		})
		for i, f := range nodes {
			f.Restart()
			pass(5 * time.Minute)
			if k.Err() != nil || k.at(nodes) != 3 {
				t.Errorf("5 minutes after node %d has restarted, %d have the lock: %v", i, k.at(nodes), k.Err())
			}
		}
		cancel()
		waits.Wait()
	})
}

// twoCallers returns two competing Lockers. The proposals of near arrive first at nodes[:first],
// and those of far at the other nodes. far's clock is slightly ahead.
func twoCallers(t *testing.T, nodes []*backendtest.Memory, first int) (near, far *Locker) {
	t.Helper()
	for i, f := range nodes {
		f.Delay(func(c *backendtest.Call) time.Duration {
			if c.Op == backendtest.Propose && (c.Label == "near") == (i < first) {
				return time.Millisecond
			}
			return 2 * time.Millisecond
		})
	}
	ahead := newSkewed()
	ahead.step(100 * time.Microsecond)
	return quorumLocker(t, nodes, newSkewed(), &Options{Label: "near"}), quorumLocker(t, nodes, ahead, &Options{Label: "far"})
}

func TestNodesThatVotedForAnotherGetTheLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(5)
		near, far := twoCallers(t, nodes, 3)
		var meets sync.WaitGroup
		meets.Go(func() {
			if _, err := far.TryAcquire(t.Context(), "r", nil); !errors.Is(err, ErrHeld) {
				t.Errorf("the other caller: %v", err)
			}
		})
		k := mustAcquire(t, near, "r")
		meets.Wait()
		pass(5 * time.Minute)
		if n := k.at(nodes); n != 5 {
			t.Errorf("%d of 5 nodes have the lock", n)
		}
		nodes[0].Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		pass(5 * time.Minute)
		if k.Err() != nil {
			t.Errorf("one of five nodes is down: %v", k.Err())
		}
	})
}

// Two hosts compete for a job with KeepFor, and some nodes vote for the loser. Those nodes must
// keep the winner's lock too. Otherwise node restarts could let the job run again.
func TestKeptNameOutlivesRestartsAfterAContest(t *testing.T) {
	t.Parallel()
	for _, size := range []int{3, 5} {
		for _, took := range []time.Duration{0, 5 * time.Second} {
			for _, closes := range []bool{false, true} { // close the Locker, as a cron job would
				t.Run(fmt.Sprintf("%d nodes, a job of %v, closes %v", size, took, closes), func(t *testing.T) {
					t.Parallel()
					synctest.Test(t, func(t *testing.T) { keepAfterAContest(t, fakeQuorum(size), took, closes) })
				})
			}
		}
	}
}

func keepAfterAContest(t *testing.T, nodes []*backendtest.Memory, took time.Duration, closes bool) {
	t.Helper()
	most := len(nodes)/2 + 1
	near, far := twoCallers(t, nodes, most)
	runs := 0
	job := func(l *Locker) error {
		return l.TryDo(t.Context(), "r", &AcquireOptions{KeepFor: time.Hour}, func(context.Context, fencedstore.Fence) error {
			runs++
			pass(took)
			return nil
		})
	}
	var meets sync.WaitGroup
	meets.Go(func() {
		if err := job(far); !errors.Is(err, ErrHeld) {
			t.Errorf("the other host: %v", err)
		}
	})
	hour := time.Duration(time.Now().Add(time.Hour).UnixNano())
	if err := job(near); err != nil {
		t.Error(err)
	}
	if closes {
		_ = near.Close()
	}
	meets.Wait()
	pass(time.Minute)
	for i, f := range nodes {
		if e := f.Current(); e.Label != "near " || (e.Until-hour).Abs() > time.Second {
			t.Errorf("node %d keeps %q until %v after the hour", i, e.Label, e.Until-hour)
		}
	}
	for i, f := range nodes[:most] {
		if err := job(far); !errors.Is(err, ErrHeld) || runs != 1 {
			t.Errorf("%d nodes have restarted, and the job has run %d times: %v", i, runs, err)
		}
		f.Restart()
		pass(2 * DefaultTTL)
	}
	if err := job(far); err != nil || runs != 2 {
		t.Errorf("a majority has restarted, and the job has run %d times: %v", runs, err)
	}
}

func TestKeptNameComesToNodesThatLackItOnly(t *testing.T) {
	t.Parallel()
	const high = 1 << 60
	down := func(context.Context, *backendtest.Call) error { return backendtest.ErrDown }
	for name, c := range map[string]struct {
		before, during func(f *backendtest.Memory)
		at, asked      int // nodes that keep the lock; Repair requests to node 2
	}{
		"nothing happens":            {at: 3},
		"it restarts during the job": {during: (*backendtest.Memory).Restart, at: 3, asked: 1},
		"and has a higher counter":   {during: func(f *backendtest.Memory) { f.Restart(); f.SetCounter(high) }, at: 3, asked: 1},
		"somebody else has it there": {before: func(f *backendtest.Memory) { f.Steal("r") }, at: 2, asked: quorum.KeepAttempts},
		"it is down for good":        {before: func(f *backendtest.Memory) { f.Fault(down) }, at: 2},
		"it is back soon": {
			before: func(f *backendtest.Memory) { f.Fault(down) },
			during: func(f *backendtest.Memory) { time.AfterFunc(time.Second/2, func() { f.Fault(nil) }) },
			at:     3, asked: 1,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			nodes := fakeQuorum(3)
			l := quorumLocker(t, nodes, newSkewed(), nil)
			one := nodes[2]
			if c.before != nil {
				c.before(one)
			}
			k, err := l.TryAcquire(t.Context(), "r", &AcquireOptions{KeepFor: time.Hour})
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if c.during != nil {
				c.during(one)
			}
			if err := k.Release(t.Context()); err != nil {
				t.Error(err)
			}
			pass(time.Minute)
			if at, asked := k.at(nodes), one.Count(backendtest.Repair); at != c.at || asked != c.asked {
				t.Errorf("%s: %d nodes keep the name, want %d; asked %d times, want %d", name, at, c.at, asked, c.asked)
			}
			if n := one.Counter(); name == "and has a higher counter" && n != high {
				t.Errorf("the counter is now %d", n)
			}
		})
	}
}

// The nodes restart empty, one at a time. Renewals must restore the lock on each node by the time
// that node may vote again.
func TestRollingRestartLosesNoLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		k := mustAcquire(t, quorumLocker(t, nodes, newSkewed(), nil), "r")
		pass(time.Minute)
		for i, f := range nodes {
			f.Restart()
			pass(DefaultTTL + 2*clock.MaxSkew)
			if k.Err() != nil || k.at(nodes) != 3 {
				t.Errorf("node %d has restarted, %d have the lock: %v", i, k.at(nodes), k.Err())
			}
		}
	})
}

func TestNodeWithAnEarlierProposalIsMended(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		for _, f := range nodes[1:] {
			f.SetCounter(1 << 60)
		}
		nodes[0].Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Propose && c.Proposal > 1<<60 {
				return backendtest.ErrDown
			}
			return nil
		})
		k := mustAcquire(t, quorumLocker(t, nodes, newSkewed(), nil), "r")
		pass(5 * time.Second)
		nodes[1].Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		pass(time.Minute)
		if k.Err() != nil {
			t.Errorf("one of three nodes is down: %v", k.Err())
		}
	})
}

func TestLostLockIsNotKept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		k, err := quorumLocker(t, nodes, newSkewed(), nil).TryAcquire(t.Context(), "r", &AcquireOptions{KeepFor: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		for _, f := range nodes[1:] {
			f.Wipe()
		}
		if err := errors.Join(k.Renew(t.Context()), k.Release(t.Context())); !errors.Is(err, ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
		pass(2 * DefaultTTL)
		if n := nodes[0].Live(); n != 0 {
			t.Error("a node keeps what was lost")
		}
	})
}

func TestInspectOfALossyQuorumSeesWhatIsHeld(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(5)
		l := quorumLocker(t, nodes, newSkewed(), &Options{Lossy: 1})
		mustAcquire(t, l, "r")
		synctest.Wait()
		nodes[4].Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		nodes[0].Wipe()
		if s, err := l.Inspect(t.Context(), "r"); err != nil || !s.Held {
			t.Errorf("got %+v, %v, want it held", s, err)
		}
	})
}
