package fencedlock

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/quorum"
)

// Each acquire attempt of a waiter reserves a range of fence IDs. A retry must propose an ID above
// that range. Otherwise the nodes could keep rejecting it as too low.
func TestACallerIsNotOvertakenByWhatItReservedItself(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const high = 1 << 60
		nodes := fakeQuorum(3)
		first := mustAcquire(t, quorumLocker(t, nodes, newSkewed(), nil), "r")
		waiting := quorumLocker(t, nodes, newSkewed(), nil)
		type result struct {
			k   *Lock
			err error
		}
		got := make(chan result)
		go func() {
			k, err := waiting.Acquire(t.Context(), "r", nil)
			got <- result{k, err}
		}()
		synctest.Wait()
		for i, ahead := range []int64{0, quorum.ReservedFences / 2, 0} {
			nodes[i].SetCounter(high + ahead)
		}
		asked := 0
		nodes[1].Delay(func(*backendtest.Call) time.Duration { return time.Millisecond })
		nodes[2].Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Propose {
				asked++
				if asked > 1 { // fail every proposal after the first
					return &backend.TransientError{Err: errors.New("down")}
				}
			}
			return nil
		})
		before := nodes[0].Count(backendtest.Propose)
		if err := first.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		r := <-got
		if rounds := nodes[0].Count(backendtest.Propose) - before; r.err != nil || rounds > 4 {
			t.Fatalf("%d rounds, want 4 at most: %v", rounds, r.err)
		}
		if id := r.k.Fence().ID; id <= high {
			t.Errorf("fence %d", id)
		}
	})
}
