package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/internal/testenv"
)

// lateWire simulates a slow network: some requests time out, but still reach the server later.
type lateWire struct {
	mu   sync.Mutex
	rand *rand.Rand
	ends time.Time // no faults after this time
}

// draw picks two random delays. A request reaches the server after "takes", and its caller times
// out after "heard". Both are 0 for a normal request.
func (w *lateWire) draw() (takes, heard time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Now().After(w.ends) || w.rand.IntN(3) > 0 {
		return 0, 0
	}
	// The Locker repeats its release after RecheckAfter. A request must arrive before that.
	takes = 1 + time.Duration(w.rand.Int64N(int64(backend.RecheckAfter*9/10)))
	return takes, 1 + time.Duration(w.rand.Int64N(int64(100*time.Millisecond)))
}

func (w *lateWire) between(m *backendtest.Memory) {
	m.Fault(func(_ context.Context, c *backendtest.Call) error {
		takes, heard := w.draw()
		if takes == 0 {
			return nil
		}
		sent := *c
		time.AfterFunc(takes, func() {
			m.Edit(func(model *backendtest.Model) { _, _ = model.Apply(backendtest.Now(), &sent) })
		})
		pass(heard)
		return backend.NoReply(errors.New("i/o timeout"))
	})
}

// A request that has timed out may still reach Redis, and take the lock. Every node must be free
// soon afterwards, without waiting for the lease to expire.
func TestNothingIsLeftByQuestionsThatArriveLate(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for _, n := range []int{1, 3, 5} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(50) {
				synctest.Test(t, func(t *testing.T) { leaveNothing(t, n, seed) })
			}
		})
	}
}

func leaveNothing(t *testing.T, n int, seed uint64) {
	t.Helper()
	wire := &lateWire{rand: rand.New(rand.NewPCG(seed, 0)), ends: time.Now().Add(5 * time.Second)}
	nodes := fakeQuorum(n)
	for _, f := range nodes {
		wire.between(f)
	}
	newLocker := func() *Locker {
		if n == 1 {
			return testLocker(t, nodes[0], newSkewed(), nil)
		}
		return quorumLocker(t, nodes, newSkewed(), nil)
	}
	var callers sync.WaitGroup
	lockers := []*Locker{newLocker(), newLocker()}
	for i := range 4 {
		callers.Go(func() {
			for round := i; time.Now().Before(wire.ends); round++ {
				ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
				if k, err := lockers[i%2].Acquire(ctx, "r", nil); err == nil {
					if round%3 == 0 {
						_ = k.Renew(ctx)
					}
					for errors.Is(k.Release(ctx), ErrUnavailable) { // retry until Redis answers
					}
				}
				cancel()
			}
		})
	}
	callers.Wait()
	pass(5 * time.Second)
	for i, f := range nodes {
		e := f.Current()
		if f.Live() != 0 {
			t.Errorf("seed %d: node %d of %d still has fence %d of %s", seed, i, n, e.FenceID, e.Holder)
		}
	}
}

// A lock whose acquire went unanswered needs an extra release. If the lock passed to a local waiter
// in memory, nobody would send that release, and the late acquire would lock the name again.
func TestLateAcquireIsReleasedAlthoughALocalWaiterIsNext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		rival := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		l := testLocker(t, m, newSkewed(), &Options{TTL: time.Hour})
		late := make(chan backendtest.Call, 1)
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op != backendtest.Acquire {
				return nil
			}
			m.Fault(nil)
			late <- *c
			return backend.NoReply(errors.New("i/o timeout"))
		})
		turns := make(chan *Lock, 2)
		for range cap(turns) {
			queueUp(t, l, t.Context(), turns)
			pass(time.Second) // the first waiter repeats its request, and stays first
		}
		if err := rival.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		for range cap(turns) {
			if err := (<-turns).Release(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		m.Do(t.Context(), new(<-late))
		if m.Live() != 1 {
			t.Fatal("the late acquire did not take the lock")
		}
		pass(2 * backend.RecheckAfter)
		if m.Live() != 0 {
			t.Errorf("nobody holds the resource, and it is locked for %v", m.Current().Until-backendtest.Now())
		}
	})
}
