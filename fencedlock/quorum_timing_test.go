package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedlock/internal/quorum"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func proposals(nodes []*backendtest.Memory, o backendtest.Op) (n int) {
	for _, f := range nodes {
		n += f.Count(o)
	}
	return n
}

func TestAQuorumNeedsOneRoundTripUnlessTheClockIsBehind(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(5)
		slow := newSkewed()
		slow.step(-10 * time.Minute)
		ahead, behind := quorumLocker(t, nodes, newSkewed(), nil), quorumLocker(t, nodes, slow, nil)
		rounds := func(l *Locker) int {
			t.Helper()
			pass(time.Second)
			before := proposals(nodes, backendtest.Propose)
			k := mustAcquire(t, l, "r")
			if err := k.Release(t.Context()); err != nil {
				t.Errorf("Release: %v", err)
			}
			synctest.Wait()
			return (proposals(nodes, backendtest.Propose) - before + 4) / 5
		}
		for i, c := range []struct {
			l    *Locker
			want int
		}{{ahead, 1}, {ahead, 1}, {behind, 2}, {behind, 1}, {behind, 1}, {ahead, 1}, {behind, 2}, {behind, 1}} {
			if got := rounds(c.l); got != c.want {
				t.Errorf("acquisition %d took %d rounds, want %d", i, got, c.want)
			}
		}
	})
}

// Only one node accepts the first proposed fence, so the Locker proposes a higher one. The vote for
// the first fence must not count for the second.
func TestAProposalIsCountedForItselfAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		l := quorumLocker(t, nodes, newSkewed(), nil)
		const high = 1 << 60
		nodes[1].SetCounter(high)
		nodes[2].SetCounter(high + 5)
		k := mustAcquire(t, l, "r")
		if k.Fence().ID <= high {
			t.Errorf("fence %d, a node of every majority had %d", k.Fence().ID, int64(high))
		}
		have := 0
		for _, f := range nodes {
			if f.Current().FenceID == k.Fence().ID {
				have++
			}
		}
		if have < 2 {
			t.Errorf("%d nodes have accepted fence %d", have, k.Fence().ID)
		}
	})
}

// One node's fence counter is at its limit. The Locker must use the other two nodes, and keep its
// fences low.
func TestOneNodeCannotUseUpTheFences(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		l := quorumLocker(t, nodes, newSkewed(), nil)
		nodes[0].SetCounter(backend.MaxFence - 1)
		for range 3 {
			if k := mustAcquire(t, l, "r"); k.Fence().ID > 1<<60 {
				t.Errorf("fence %d", k.Fence().ID)
			} else if err := k.Release(t.Context()); err != nil {
				t.Errorf("Release: %v", err)
			}
			pass(time.Millisecond)
		}
		nodes[1].SetCounter(backend.MaxFence - 1)
		if _, err := l.Acquire(t.Context(), "r", nil); !errors.Is(err, ErrConfig) {
			t.Errorf("two nodes at the bound: %v", err)
		}
	})
}

// The lease must be counted from before the first request is sent. If the replies take nearly the
// whole TTL, Acquire must fail with ErrLost.
func TestALeaseCountsFromBeforeTheFirstQuestion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, took := range []time.Duration{0, 30 * time.Millisecond, 150 * time.Millisecond} {
			nodes := fakeQuorum(3)
			l := quorumLocker(t, nodes, newSkewed(), &Options{TTL: time.Second})
			for _, f := range nodes {
				f.Delay(func(*backendtest.Call) time.Duration { return took })
			}
			k := mustAcquire(t, l, "r")
			if want := time.Second - lease.Margin(time.Second) - took; k.Remaining() != want {
				t.Errorf("answered after %v: %v remain, want %v", took, k.Remaining(), want)
			}
		}
		nodes := fakeQuorum(3)
		l := quorumLocker(t, nodes, newSkewed(), &Options{TTL: time.Second})
		var stuck atomic.Bool
		stuck.Store(true)
		// Delay the replies by almost the whole TTL, as if the client had been paused.
		for _, f := range nodes {
			f.Delay(func(c *backendtest.Call) time.Duration {
				if c.Op == backendtest.Propose && stuck.Load() {
					return 990 * time.Millisecond
				}
				return 0
			})
		}
		if k, err := l.Acquire(t.Context(), "r", nil); k != nil || !errors.Is(err, ErrLost) {
			t.Errorf("answered after 990ms of 1s: got %v, %v; want no lock and ErrLost", k, err)
		}
		stuck.Store(false)
		pass(5 * time.Second)
		for i, f := range nodes {
			if f.Live() != 0 {
				t.Errorf("node %d still has the lock", i)
			}
		}
	})
}

func TestAFrozenNodeIsLeftAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		l := quorumLocker(t, nodes, newSkewed(), nil)
		var asked atomic.Int64
		nodes[0].Fault(func(ctx context.Context, _ *backendtest.Call) error {
			asked.Add(1)
			return backendtest.Hang(ctx)
		})
		start := time.Now()
		for i := range 1000 {
			k := mustAcquire(t, l, fmt.Sprint(i))
			if err := k.Release(t.Context()); err != nil {
				t.Errorf("Release: %v", err)
			}
			pass(10 * time.Millisecond)
		}
		if took := time.Since(start); took > 1000*10*time.Millisecond {
			t.Errorf("it took %v, %v of them the pauses", took, 10*time.Second)
		}
		if n := asked.Load(); n < 3 || n > 150 {
			t.Errorf("the frozen node was asked %d times in 1000 acquisitions", n)
		}
		nodes[0].Fault(nil)
		// Wait until the last hanging request has timed out, and the node's cooldown has ended.
		pass(DefaultCommandTimeout + quorum.MaxCooldown*5/4)
		k := mustAcquire(t, l, "after")
		pass(100 * time.Millisecond)
		if nodes[0].Live() != 1 {
			t.Error("the node is not asked again")
		}
		if err := k.Release(t.Context()); err != nil {
			t.Errorf("Release: %v", err)
		}
	})
}

func TestNothingOfAQuorumIsLeftAfterClose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		l := quorumLocker(t, nodes, newSkewed(), nil)
		for i := range 10 {
			mustAcquire(t, l, fmt.Sprint("held ", i))
		}
		other := quorumLocker(t, nodes, newSkewed(), nil)
		nodes[2].Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
		waiting := make(chan error, 1)
		go func() {
			_, err := other.Acquire(t.Context(), "held 0", nil)
			waiting <- err
		}()
		pass(100 * time.Millisecond)
		start := time.Now()
		if err := other.Close(); err != nil || time.Since(start) > closeTimeout {
			t.Errorf("Close took %v: %v", time.Since(start), err)
		}
		if err := <-waiting; !errors.Is(err, ErrClosed) {
			t.Errorf("the waiter got %v, want ErrClosed", err)
		}
		start = time.Now()
		if err := l.Close(); err != nil || time.Since(start) > closeTimeout {
			t.Errorf("Close took %v: %v", time.Since(start), err)
		}
		for i, f := range nodes[:2] {
			if f.Live() != 0 {
				t.Errorf("node %d has %d locks", i, f.Live())
			}
		}
		synctest.Wait()
	})
}

// A renewal has its majority before the slowest node replies. If that node has restarted, the
// renewal must still restore the lock there.
func TestRenewalsBringBackTheSlowestNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		nodes[0].Delay(func(*backendtest.Call) time.Duration { return 5 * time.Millisecond })
		l := quorumLocker(t, nodes, newSkewed(), nil)
		k := mustAcquire(t, l, "r")
		for i, f := range nodes { // restart each node, with time to recover in between
			pass(2 * DefaultTTL)
			f.Restart()
			pass(2 * DefaultTTL)
			if f.Live() != 1 || k.Err() != nil {
				t.Errorf("node %d has %d locks after its restart: %v", i, f.Live(), k.Err())
			}
		}
	})
}

// A job with KeepFor ends before the slowest node has replied. That node must keep the lock too.
// Otherwise one node restart could let the job run again.
func TestASlowNodeKeepsTheNameToo(t *testing.T) {
	t.Parallel()
	for slow := 1; slow <= 100; slow *= 10 {
		synctest.Test(t, func(t *testing.T) {
			nodes := fakeQuorum(3)
			l := quorumLocker(t, nodes, newSkewed(), nil)
			nodes[0].Delay(func(*backendtest.Call) time.Duration { return time.Duration(slow) * time.Millisecond })
			runs := 0
			job := func() error {
				return l.TryDo(t.Context(), "r", &AcquireOptions{KeepFor: time.Hour}, func(context.Context, fencedstore.Fence) error {
					runs++
					return nil
				})
			}
			if err := job(); err != nil {
				t.Fatal(err)
			}
			pass(time.Second)
			nodes[1].Restart()
			pass(2 * DefaultTTL)
			if err := job(); !errors.Is(err, ErrHeld) || runs != 1 {
				t.Errorf("with a node that takes %d ms the job has run %d times: %v", slow, runs, err)
			}
		})
	}
}

func TestANodeThatMissesTheReleaseIsFreeAfterKeepFor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		l := quorumLocker(t, nodes, newSkewed(), nil)
		err := l.TryDo(t.Context(), "r", &AcquireOptions{KeepFor: 100 * time.Millisecond}, func(context.Context, fencedstore.Fence) error {
			synctest.Wait()
			nodes[0].Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		pass(time.Second)
		nodes[0].Fault(nil)
		pass(2 * quorum.MaxCooldown)
		for i, f := range nodes {
			if n := f.Live(); n != 0 {
				t.Errorf("node %d still has %d locks", i, n)
			}
		}
	})
}

// ForceRelease sends each node three requests: Force, Propose and Release. A node that receives
// them out of order must still end up without a lock.
func TestNothingIsLeftAtANodeThatMixesUpTheOrder(t *testing.T) {
	t.Parallel()
	const soon, late = 20 * time.Millisecond, 50 * time.Millisecond
	for name, takes := range map[string]struct {
		there, back map[backendtest.Op]time.Duration
	}{
		"the proposal comes after the release": {map[backendtest.Op]time.Duration{backendtest.Propose: soon}, map[backendtest.Op]time.Duration{backendtest.Release: late}},
		"the proposal comes before the force":  {map[backendtest.Op]time.Duration{backendtest.Force: soon}, map[backendtest.Op]time.Duration{backendtest.Propose: late}},
	} {
		synctest.Test(t, func(t *testing.T) {
			nodes := fakeQuorum(3)
			victim := mustAcquire(t, quorumLocker(t, nodes, newSkewed(), nil), "r")
			synctest.Wait()
			nodes[0].Delay(func(c *backendtest.Call) time.Duration { return takes.there[c.Op] })
			nodes[0].After = func(_ context.Context, c *backendtest.Call) error {
				pass(takes.back[c.Op])
				return nil
			}
			l := quorumLocker(t, nodes, newSkewed(), nil)
			if err := l.ForceRelease(t.Context(), "r", victim.Fence().ID); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			pass(5 * time.Second)
			if n := nodes[0].Live(); n != 0 {
				t.Errorf("%s: the node has %d locks", name, n)
			}
		})
	}
}

// If a node fails the first release request, Close must retry, as Release does. Otherwise the lock
// would block that node for a TTL.
func TestCloseAsksANodeAgainThatDidNotAnswer(t *testing.T) {
	t.Parallel()
	for _, release := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			nodes := fakeQuorum(3)
			l := quorumLocker(t, nodes, newSkewed(), nil)
			k := mustAcquire(t, l, "r")
			synctest.Wait()
			var asked atomic.Int64
			nodes[0].Fault(func(context.Context, *backendtest.Call) error {
				if asked.Add(1) == 1 {
					return backendtest.ErrDown
				}
				return nil
			})
			if release {
				if err := k.Release(t.Context()); err != nil {
					t.Errorf("Release: %v", err)
				}
			}
			if err := l.Close(); err != nil || nodes[0].Live() != 0 {
				t.Errorf("released before %v: Close: %v, the node has %d locks", release, err, nodes[0].Live())
			}
		})
	}
}

// Releases pile up for a dead node. Retrying them must cost little CPU time, which the test
// estimates by counting clock readings.
func TestWhatADeadNodeOwesCostsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, s, looks := fakeQuorum(3), newSkewed(), atomic.Int64{}
		own := s.clock
		s.clock = func() clock.Instant {
			looks.Add(1)
			return own()
		}
		l := quorumLocker(t, nodes, s, nil)
		locks := make([]*Lock, 20*backend.MaxBatch)
		for i := range locks {
			locks[i] = mustAcquire(t, l, fmt.Sprint(i))
		}
		synctest.Wait()
		nodes[0].Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		for _, k := range locks {
			if err := k.Release(t.Context()); err != nil {
				t.Errorf("Release: %v", err)
			}
		}
		looks.Store(0)
		pass(10 * time.Second)
		if n := looks.Load(); n > 2000 {
			t.Errorf("%d looks at the clock in 10 s", n)
		}
		nodes[0].Fault(nil)
		pass(2 * quorum.MaxCooldown)
		if n := nodes[0].Live(); n != 0 {
			t.Errorf("the node is back, and still has %d locks", n)
		}
	})
}

func TestCloseWaitsForAFrozenNodeOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		l := quorumLocker(t, nodes, newSkewed(), nil)
		locks := make([]*Lock, 10*backend.MaxBatch)
		for i := range locks {
			locks[i] = mustAcquire(t, l, fmt.Sprint(i))
		}
		synctest.Wait()
		nodes[0].Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
		for _, k := range locks[:len(locks)/2] {
			if err := k.Release(t.Context()); err != nil {
				t.Errorf("Release: %v", err)
			}
		}
		start := time.Now()
		if err := l.Close(); err != nil || time.Since(start) > closeTimeout {
			t.Errorf("Close took %v: %v", time.Since(start), err)
		}
	})
}

func TestLateProposalsAreTakenBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		l := quorumLocker(t, nodes, newSkewed(), nil)
		nodes[0].Delay(func(c *backendtest.Call) time.Duration {
			if c.Op == backendtest.Propose {
				return 500 * time.Millisecond
			}
			return 0
		})
		k := mustAcquire(t, l, "r")
		if err := k.Release(t.Context()); err != nil {
			t.Errorf("Release: %v", err)
		}
		if n := nodes[0].Count(backendtest.Propose); n != 0 {
			t.Errorf("the late node has answered %d proposals", n)
		}
		pass(600 * time.Millisecond)
		if n := nodes[0].Count(backendtest.Propose); n != 1 || nodes[0].Live() != 0 {
			t.Errorf("the late node has answered %d proposals, and has %d locks", n, nodes[0].Live())
		}
	})
}

func TestAReleaseThatNobodyAnswersCanBeRepeated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(5)
		l := quorumLocker(t, nodes, newSkewed(), nil)
		k := mustAcquire(t, l, "r")
		pass(2 * time.Second) // until all nodes have the lock
		for _, f := range nodes[2:] {
			f.Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
		}
		err := k.Release(t.Context())
		if u, ok := errors.AsType[*UnavailableError](err); !ok || u.ExpiresIn <= 0 {
			t.Errorf("Release with three of five nodes frozen: %v", err)
		}
		for _, f := range nodes[2:] {
			f.Fault(nil)
		}
		pass(5 * time.Second)
		if err := k.Release(t.Context()); err != nil {
			t.Errorf("Release again: %v", err)
		}
		pass(5 * time.Second)
		for i, f := range nodes {
			if f.Live() != 0 {
				t.Errorf("node %d still has the lock", i)
			}
		}
	})
}

// A waiter must propose new fence IDs on every retry, even if its clock is behind. If it reused an
// ID, the late cleanup of an old attempt could undo the new one.
func TestNoHolderProposesAFenceTwice(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		slow := newSkewed()
		slow.step(-10 * time.Minute)
		l, waiter := quorumLocker(t, nodes, newSkewed(), nil), quorumLocker(t, nodes, slow, nil)
		k := mustAcquire(t, l, "r")
		pass(2 * time.Second)
		nodes[0].Wipe() // this node now accepts the waiter's proposals
		var mu sync.Mutex
		type fences struct{ first, last int64 } // a proposed ID and the last ID that it reserves
		var seen []fences                       // in any order: one may overtake another
		nodes[0].Fault(func(_ context.Context, c *backendtest.Call) error {
			mu.Lock()
			defer mu.Unlock()
			if c.Op == backendtest.Propose {
				for _, f := range seen {
					if c.Proposal <= f.last && c.LastID >= f.first {
						t.Errorf("proposal %d to %d after %v", c.Proposal, c.LastID, f)
					}
				}
				seen = append(seen, fences{c.Proposal, c.LastID})
			}
			return nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := waiter.Acquire(ctx, "r", nil); !errors.Is(err, ErrHeld) {
			t.Errorf("Acquire: %v", err)
		}
		if err := k.Release(t.Context()); err != nil {
			t.Errorf("Release: %v", err)
		}
	})
}

func TestNothingIsLeftWhenTheNextRoundCannotBeSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		opts := &Options{TTL: time.Hour}
		l, other := quorumLocker(t, nodes, newSkewed(), opts), quorumLocker(t, nodes, newSkewed(), opts)
		nodes[0].SetCounter(1 << 60)
		var asked [3]atomic.Int64
		for i, f := range nodes {
			f.Fault(func(_ context.Context, c *backendtest.Call) error {
				if c.Op == backendtest.Propose && asked[i].Add(1) > 1 {
					return backendtest.ErrDown // no connection: nothing was sent
				}
				if i == 2 {
					pass(time.Millisecond)
				}
				return nil
			})
		}
		if _, err := l.TryAcquire(t.Context(), "r", nil); err == nil {
			t.Fatal("acquired without a majority")
		}
		for _, f := range nodes {
			f.Fault(nil)
		}
		pass(2 * time.Minute)
		if _, err := other.TryAcquire(t.Context(), "r", nil); err != nil {
			t.Errorf("two minutes later, with nobody holding it: %v", err)
		}
	})
}

// lazyDialer reconnects only when it is used, as go-redis does.
type lazyDialer struct {
	*backendtest.Memory
	dials atomic.Uint64
}

func (d *lazyDialer) use()          { d.dials.Store(d.Memory.Dials()) }
func (d *lazyDialer) Dials() uint64 { return d.dials.Load() }

func (d *lazyDialer) Identify(ctx context.Context) (backend.Identity, error) {
	d.use()
	return d.Memory.Identify(ctx)
}

// A node restarts twice, and must vote again once it has been up long enough. No lock is ever
// renewed here, so the Locker cannot rely on renewals to notice the restarts.
func TestNodeThatRestartsTwiceVotesWhenItHasBeenUpForLongEnough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		f := &lazyDialer{Memory: nodes[0]}
		l := quorumLocker(t, []backend.Voter{f, nodes[1], nodes[2]}, newSkewed(), nil)
		f.Fault(func(context.Context, *backendtest.Call) error { f.use(); return nil })
		start := time.Now()
		work := func(until time.Duration) {
			for time.Since(start) < until {
				k, err := l.TryAcquire(t.Context(), "r", nil)
				if err != nil {
					t.Fatalf("after %v: %v", time.Since(start), err)
				}
				pass(time.Millisecond)
				if err := k.Release(t.Context()); err != nil {
					t.Fatal(err)
				}
				pass(100 * time.Millisecond)
			}
		}
		work(time.Second)
		f.Restart()
		work(11 * time.Second)
		f.Restart()
		work(50 * time.Second)
		// Take down a second node, as in a rolling restart. The restarted node's vote is now
		// needed.
		nodes[1].Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		if _, err := l.TryAcquire(t.Context(), "r", nil); err != nil {
			t.Error(err)
		}
	})
}

// Two of three nodes fail briefly during Release, so Release retries. A background cleanup may
// remove the lock before the retry does. Release must not report that as a lost lock.
func TestRepeatedReleaseDoesNotTakeItsOwnWithdrawalForALoss(t *testing.T) {
	for range 50 { // the order is random
		synctest.Test(t, func(t *testing.T) {
			nodes := fakeQuorum(3)
			var over atomic.Bool
			for _, f := range nodes[1:] {
				var asked atomic.Int64
				f.Fault(func(context.Context, *backendtest.Call) error {
					if over.Load() && asked.Add(1) <= 2 {
						return backendtest.ErrDown
					}
					return nil
				})
				f.After = func(context.Context, *backendtest.Call) error {
					if over.Load() {
						pass(20 * time.Millisecond)
					}
					return nil
				}
			}
			k := mustAcquire(t, quorumLocker(t, nodes, newSkewed(), nil), "r")
			pass(2 * time.Second) // until all nodes have the lock
			over.Store(true)
			if err := k.Release(t.Context()); err != nil {
				t.Errorf("held to the end: %v", err)
			}
		})
	}
}

// Requests and replies are randomly delayed or lost. Afterwards, no node may still have a lock.
func TestNothingIsLeftAfterRandomFaults(t *testing.T) {
	testenv.SkipIfShort(t)
	seeds := uint64(30)
	if testenv.Full() {
		seeds = 100
	}
	for seed := range seeds {
		synctest.Test(t, func(t *testing.T) { faultsLeaveNothing(t, seed) })
	}
}

func faultsLeaveNothing(t *testing.T, seed uint64) {
	t.Helper()
	rnd := rand.New(rand.NewPCG(seed, 0))
	var mu sync.Mutex
	roll := func(n int) int {
		mu.Lock()
		defer mu.Unlock()
		return rnd.IntN(n)
	}
	var calm atomic.Bool
	nodes := fakeQuorum(3 + int(seed%3))
	for _, f := range nodes {
		f.Fault(func(ctx context.Context, _ *backendtest.Call) error {
			switch {
			case calm.Load():
				return nil
			case roll(14) == 0:
				return backendtest.ErrDown
			case roll(14) == 0:
				return backendtest.Hang(ctx)
			}
			pass(time.Duration(max(1, roll(80)-60)) * time.Millisecond)
			return nil
		})
		f.After = func(context.Context, *backendtest.Call) error {
			if !calm.Load() && roll(14) == 0 {
				return backend.NoReply(errors.New("the answer is lost"))
			}
			return nil
		}
	}
	var all sync.WaitGroup
	for range 5 {
		l := quorumLocker(t, nodes, newSkewed(), &Options{TTL: time.Hour, NodesPersist: true})
		all.Go(func() {
			for range 12 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+roll(2000))*time.Millisecond)
				k, err := l.acquireOne(ctx, "r", nil, waitMode(roll(2)))
				cancel()
				if err != nil {
					continue
				}
				pass(time.Duration(1+roll(1500)) * time.Millisecond)
				for err = ErrUnavailable; errors.Is(err, ErrUnavailable); {
					err = k.Release(t.Context())
				}
				if err != nil {
					t.Errorf("seed %d: release: %v", seed, err)
				}
			}
		})
	}
	all.Wait()
	calm.Store(true)
	pass(20 * time.Second)
	for i, f := range nodes {
		if f.Live() != 0 {
			t.Errorf("seed %d: node %d of %d still has %v", seed, i, len(nodes), f.Current())
		}
	}
}
