package claimpool_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore/internal/claimpool"
	"github.com/fenced-go/fenced/internal/testenv"
)

// pool is a mock pool of size one. Acquire returns the pool's name in place of a connection.
type pool struct {
	name        string
	inUse       chan struct{}
	openSpares  atomic.Int32
	sparePanics bool
}

func newPool(name string) *pool { return &pool{name: name, inUse: make(chan struct{}, 1)} }

func (p *pool) Size() int                                  { return 1 }
func (p *pool) Exhausted() bool                            { return len(p.inUse) == 1 }
func (p *pool) SpareSource() claimpool.SpareSource[string] { return p }

func (p *pool) Acquire(ctx context.Context) (string, func(), error) {
	if p.name == "spare" && p.sparePanics {
		panic("tracer")
	}
	select {
	case p.inUse <- struct{}{}:
		return p.name, func() { <-p.inUse }, nil
	case <-ctx.Done():
		return "", nil, ctx.Err()
	}
}

func (p *pool) OpenSpare() (claimpool.Pool[string], func(), error) {
	p.openSpares.Add(1)
	spare := newPool("spare")
	spare.sparePanics = p.sparePanics
	return spare, func() { p.openSpares.Add(-1) }, nil
}

func TestExhaustedPoolGetsOneSpareForEachLane(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPool("main")
		acquire := func(lane claimpool.Lane, want string, wantWait time.Duration) func() {
			began := time.Now()
			conn, release, err := claimpool.Acquire(t.Context(), p, lane)
			if err != nil || conn != want || time.Since(began) != wantWait {
				t.Fatalf("got %q, %v after %v, want %q after %v", conn, err, time.Since(began), want, wantWait)
			}
			return release
		}
		defer acquire(claimpool.SingleLane, "main", 0)()
		single := acquire(claimpool.SingleLane, "spare", 100*time.Millisecond)
		acquire(claimpool.GroupLane, "spare", 100*time.Millisecond)()
		acquire(claimpool.GroupLane, "spare", 0)()

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, _, err := claimpool.Acquire(ctx, p, claimpool.SingleLane); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a third connection in one lane: got %v, want the deadline", err)
		}
		if got := p.openSpares.Load(); got != 1 {
			t.Errorf("%d spares are open, want only the spare in use", got)
		}
		single()
		<-time.After(2 * time.Second)
		if got := p.openSpares.Load(); got != 0 {
			t.Errorf("%d unused spares are open", got)
		}
	})
}

func TestPanicOfASpareReachesTheCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPool("main")
		p.sparePanics = true
		p.inUse <- struct{}{}
		if got := testenv.PanicOf(func() { _, _, _ = claimpool.Acquire(t.Context(), p, claimpool.SingleLane) }); got != "tracer" {
			t.Errorf("got the panic %v, want the spare's", got)
		}
		<-time.After(2 * time.Second)
		if got := p.openSpares.Load(); got != 0 {
			t.Errorf("%d unused spares are open", got)
		}
	})
}
