package fencedlock

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
)

// holdWithAReplyOwed acquires a lock while node 0 still owes the reply to an earlier, failed
// attempt. Closing the answer channel delivers that reply. The lock needs node 0 for its majority.
func holdWithAReplyOwed(t *testing.T, nodes []*backendtest.Memory, s *skewed, queued bool, answer <-chan struct{}) *Lock {
	t.Helper()
	var armed atomic.Bool
	nodes[0].After = func(_ context.Context, c *backendtest.Call) error {
		matches := c.Op == backendtest.Propose && (c.Rank != 0) == queued
		if matches && armed.Swap(false) {
			<-answer
		}
		return nil
	}
	previous := mustAcquire(t, quorumLocker(t, nodes, newSkewed(), nil), "r")
	synctest.Wait()
	armed.Store(true)
	time.AfterFunc(10*time.Millisecond, func() {
		nodes[3].Steal("r")
		nodes[4].Steal("r")
		_ = previous.Release(t.Context())
	})
	k := mustAcquire(t, quorumLocker(t, nodes, s, nil), "r")
	synctest.Wait()
	nodes[0].Delay(func(c *backendtest.Call) time.Duration {
		if c.Op == backendtest.Release {
			return 10 * time.Millisecond
		}
		return 0
	})
	return k
}

// The reply to an earlier, failed acquire attempt arrives during Release. The cleanup of that
// attempt must not delete the lock, or Release would report it as lost.
func TestLateReplyDuringAReleaseIsNoLoss(t *testing.T) {
	t.Parallel()
	for name, queued := range map[string]bool{"held": false, "queued": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for reading := range int64(12) {
				synctest.Test(t, func(t *testing.T) { releaseBesideALateReply(t, queued, reading) })
			}
		})
	}
}

// releaseBesideALateReply delivers a late reply in the middle of Release. The reply arrives during
// the nth clock read of Release, where n is the last argument and counts from 0.
func releaseBesideALateReply(t *testing.T, queued bool, reading int64) {
	t.Helper()
	var countdown atomic.Int64
	answer := make(chan struct{})
	now := clock.New()
	s := &skewed{clock: func() clock.Instant {
		if countdown.Add(-1) == 0 {
			close(answer)
			yieldRepeatedly()
		}
		return now()
	}}
	nodes := fakeQuorum(5)
	k := holdWithAReplyOwed(t, nodes, s, queued, answer)
	countdown.Store(reading + 1)
	if err := k.Release(t.Context()); err != nil {
		t.Errorf("reading %d: %v", reading, err)
	}
	if nodes[0].Live() != 0 {
		t.Errorf("reading %d: the node still has the lock", reading)
	}
}

// yieldRepeatedly lets other goroutines run. Under synctest, a sleep would never end while one of
// them is blocked on a mutex.
func yieldRepeatedly() {
	for range 1000 {
		runtime.Gosched()
	}
}
