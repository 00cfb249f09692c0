package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
)

// holdBesideASlowNode returns a lock that needs a slow node for its majority. Node 0 has lost its
// data, and node 1 is slow.
func holdBesideASlowNode(t *testing.T) (*Locker, *Lock) {
	t.Helper()
	nodes := fakeQuorum(3)
	l := quorumLocker(t, nodes, newSkewed(), nil)
	k := mustAcquire(t, l, "r")
	pass(2 * time.Second) // past the early first renewal
	nodes[0].Wipe()
	nodes[1].Delay(func(*backendtest.Call) time.Duration { return 400 * time.Millisecond })
	mustAcquire(t, l, "other")
	pass(150 * time.Millisecond) // until the Locker would normally skip node 1
	return l, k
}

func TestRenewAsksASlowNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, k := holdBesideASlowNode(t)
		if err := k.Renew(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestInspectAsksASlowNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, k := holdBesideASlowNode(t)
		status, err := l.Inspect(t.Context(), "r")
		if err != nil || status.FenceID != k.Fence().ID {
			t.Errorf("got %v, %v, want the fence %d", status, err, k.Fence().ID)
		}
	})
}

func TestForceReleaseAsksASlowNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, k := holdBesideASlowNode(t)
		if err := l.ForceRelease(t.Context(), "r", k.Fence().ID); err != nil {
			t.Error(err)
		}
	})
}

func TestRenewAsksANodeThatHasJustComeBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		k := mustAcquire(t, quorumLocker(t, nodes, newSkewed(), nil), "r")
		pass(2 * time.Second)
		nodes[0].Wipe()
		nodes[1].Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		if err := k.Renew(t.Context()); !errors.Is(err, ErrUnavailable) {
			t.Fatalf("got %v while the node is down, want ErrUnavailable", err)
		}
		nodes[1].Fault(nil)
		if err := k.Renew(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// Each request to a frozen node ties up a goroutine and a connection until it times out. So
// renewals must mostly skip that node.
func TestRenewalsSpareAFrozenNodeThatTheyDoNotNeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		k := mustAcquire(t, quorumLocker(t, nodes, newSkewed(), nil), "r")
		synctest.Wait() // all nodes have the lock
		var asked atomic.Int64
		nodes[0].Fault(func(ctx context.Context, _ *backendtest.Call) error {
			asked.Add(1)
			return backendtest.Hang(ctx)
		})
		for range 1000 {
			if err := k.Renew(t.Context()); err != nil {
				t.Fatal(err)
			}
			pass(10 * time.Millisecond)
		}
		if n := asked.Load(); n > 100 {
			t.Errorf("the frozen node was asked %d times in 1000 renewals", n)
		}
	})
}

// Many locks are stuck in renewal, because they need a node that has stopped answering. They must
// not hold up the renewal of a lock that does not need that node.
func TestLocksThatNeedAFrozenNodeCostNoOtherLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		l := quorumLocker(t, nodes, newSkewed(), nil)
		for i := range 200 {
			mustAcquire(t, l, fmt.Sprint(i))
			pass(50 * time.Millisecond)
		}
		nodes[0].Wipe()
		nodes[1].Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
		healthy, err := l.Acquire(t.Context(), "healthy", &AcquireOptions{TTL: time.Second})
		if err != nil {
			t.Fatal(err)
		}
		pass(DefaultTTL)
		if err := healthy.Err(); err != nil {
			t.Errorf("a lock on the two nodes that answer: %v", err)
		}
	})
}

func TestCallsSkipASlowNodeThatTheyDoNotNeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := fakeQuorum(3)
		l := quorumLocker(t, nodes, newSkewed(), nil)
		nodes[1].Delay(func(*backendtest.Call) time.Duration { return 400 * time.Millisecond })
		k := mustAcquire(t, l, "r")
		pass(150 * time.Millisecond)
		_, held := l.Inspect(t.Context(), "r")
		_, free := l.Inspect(t.Context(), "free")
		if err := errors.Join(held, free, k.Renew(t.Context())); err != nil {
			t.Fatal(err)
		}
		pass(500 * time.Millisecond)
		if n := nodes[1].Count(backendtest.Inspect) + nodes[1].Count(backendtest.Renew); n != 0 {
			t.Errorf("the slow node got %d requests, want 0", n)
		}
	})
}

func TestRenewalWithAMajorityWaitsForNoOtherRenewal(t *testing.T) {
	t.Parallel()
	for _, gap := range []time.Duration{0, 10 * time.Millisecond, 30 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			nodes := fakeQuorum(3)
			l := quorumLocker(t, nodes, newSkewed(), &Options{TTL: 4 * time.Second, RenewEvery: 3400 * time.Millisecond})
			var needy, bystanders []*Lock
			for i := range 50 {
				needy = append(needy, mustAcquire(t, l, fmt.Sprint("needy/", i)))
				bystanders = append(bystanders, mustAcquire(t, l, fmt.Sprint("bystander/", i)))
				pass(gap)
			}
			pass(time.Second) // past the early first renewals
			for _, k := range needy {
				nodes[0].Steal(k.fence.Resource)
			}
			nodes[1].Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
			var renewals atomic.Int64
			nodes[2].Fault(func(_ context.Context, c *backendtest.Call) error {
				if c.Op == backendtest.Renew && strings.Contains(c.Keys.Lock, "bystander/") {
					renewals.Add(1)
				}
				return nil
			})
			pass(3200 * time.Millisecond) // a lock that missed its one renewal has now expired
			lost := slices.DeleteFunc(bystanders, func(k *Lock) bool { return k.Err() == nil })
			if len(lost) > 0 || renewals.Load() != 50 {
				t.Errorf("acquired every %v: %d of 50 bystanders are lost, after %d renewals", gap, len(lost), renewals.Load())
			}
		})
	}
}
