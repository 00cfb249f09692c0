package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// afterRechecks is a delay after which only the end of a pipeline causes another release.
const afterRechecks = 5 * backend.RecheckAfter

// stuckPipeline stands in for a shared pipeline that waits for a connection.
type stuckPipeline struct {
	t     *testing.T
	ended context.Context
	end   context.CancelFunc

	mu    sync.Mutex
	calls map[*backendtest.Memory]backendtest.Call
}

func newStuckPipeline(t *testing.T) *stuckPipeline {
	t.Helper()
	ended, end := context.WithCancel(t.Context())
	return &stuckPipeline{t: t, ended: ended, end: end, calls: map[*backendtest.Memory]backendtest.Call{}}
}

// catchNext keeps each server's next request for a lock in the pipeline. Its caller leaves after
// patience.
func (p *stuckPipeline) catchNext(d deployment, patience time.Duration) {
	d.each(func(m *backendtest.Memory) {
		var caught atomic.Bool
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			takesLock := c.Op == backendtest.Acquire || c.Op == backendtest.Propose || c.Op == backendtest.Force
			if !takesLock || caught.Swap(true) {
				return nil
			}
			p.mu.Lock()
			p.calls[m] = *c
			p.mu.Unlock()
			pass(patience)
			return &backend.TransientError{Err: context.DeadlineExceeded, MaybeApplied: true, Pipeline: p.ended}
		})
	})
}

// send delivers the requests and ends the pipeline. It returns when the Locker has reacted.
func (p *stuckPipeline) send() {
	p.t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.calls) == 0 {
		p.t.Fatal("the pipeline has no request")
	}
	for m, c := range p.calls {
		m.Do(p.t.Context(), &c)
	}
	p.end()
	synctest.Wait()
}

func wantLocks(t *testing.T, d deployment, when string, want int) {
	t.Helper()
	if got := d.live(); got != want {
		t.Errorf("%s: got %d locks, want %d", when, got, want)
	}
}

// giveUpInPipeline makes call, whose context ends while its request is in p.
func giveUpInPipeline(t *testing.T, d deployment, p *stuckPipeline, call func(context.Context) error) {
	t.Helper()
	const patience = 100 * time.Millisecond
	p.catchNext(d, patience)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	time.AfterFunc(patience/2, cancel)
	if err := call(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want Canceled", err)
	}
}

func acquireCall(l *Locker) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := l.Acquire(ctx, "r", nil)
		return err
	}
}

func TestAcquireThatAPipelineSendsLateIsReleased(t *testing.T) {
	t.Parallel()
	for name, closed := range map[string]bool{"open Locker": false, "closed Locker": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) {
				t.Helper()
				l := d.locker(t, Options{TTL: time.Hour})
				p := newStuckPipeline(t)
				giveUpInPipeline(t, d, p, acquireCall(l))
				if closed {
					if err := l.Close(); err != nil {
						t.Fatal(err)
					}
				}
				pass(afterRechecks)
				p.send()
				wantLocks(t, d, "after the pipeline", 0)
			})
		})
	}
}

func TestForceThatAPipelineSendsLateIsReleased(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		l := d.locker(t, Options{TTL: time.Hour})
		k := mustAcquire(t, l, "r")
		synctest.Wait()
		p := newStuckPipeline(t)
		giveUpInPipeline(t, d, p, func(ctx context.Context) error { return l.ForceRelease(ctx, "r", k.Fence().ID) })
		pass(afterRechecks)
		p.send()
		wantLocks(t, d, "after the pipeline", 0)
	})
}

// The caller's retry gets the lock, and its first request stays in the pipeline. The release after
// the pipeline names the same holder, so it must wait until the lock is no longer wanted.
func TestEndOfAPipelineFreesNoWantedLock(t *testing.T) {
	t.Parallel()
	const keep = time.Minute
	for name, use := range map[string]func(t *testing.T, k *Lock) error{
		"held": func(*testing.T, *Lock) error { return nil },
		"kept": func(t *testing.T, k *Lock) error {
			t.Helper()
			return k.Release(t.Context())
		},
		"handed over": func(t *testing.T, k *Lock) error {
			t.Helper()
			_, err := k.HandOver(t.Context(), keep)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) {
				t.Helper()
				p := newStuckPipeline(t)
				p.catchNext(d, 0)
				k, err := d.locker(t, Options{}).Acquire(t.Context(), "r", &AcquireOptions{KeepFor: keep})
				if err != nil {
					t.Fatal(err)
				}
				if err := use(t, k); err != nil {
					t.Fatal(err)
				}
				pass(afterRechecks)
				p.send()
				pass(keep - 2*afterRechecks)
				if _, err := d.locker(t, Options{}).TryAcquire(t.Context(), "r", nil); !errors.Is(err, ErrHeld) {
					t.Errorf("got %v, want ErrHeld", err)
				}
			})
		})
	}
}

// The first request only loses its reply. The request for a higher fence stays in a pipeline.
func TestHigherFenceThatAPipelineSendsLateIsReleased(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		first := newStuckPipeline(t)
		first.catchNext(d, 0)
		first.end()
		second := newStuckPipeline(t)
		var refused atomic.Bool
		store := &claims{claim: func(_ context.Context, f fencedstore.Fence) error {
			if refused.Swap(true) {
				return nil
			}
			synctest.Wait()
			second.catchNext(d, 0)
			return &fencedstore.StaleError{Fence: f, Newest: f.ID + 1000}
		}}
		l := d.locker(t, Options{TTL: time.Hour, Stores: []fencedstore.Claimer{store}, Logger: slog.New(slog.DiscardHandler)})
		if err := mustAcquire(t, l, "r").Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		pass(afterRechecks)
		second.send()
		wantLocks(t, d, "after the pipeline", 0)
	})
}

// A waiter leaves its request in a pipeline, and the next waiter inherits its place and its holder.
func TestInheritedPlaceIsReleasedAfterThePipelineAndTheHeir(t *testing.T) {
	t.Parallel()
	for name, stillHeld := range map[string]bool{"heir holds": true, "heir has released": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) {
				t.Helper()
				opts := Options{TTL: time.Hour}
				holder := mustAcquire(t, d.locker(t, opts), "r")
				l := d.locker(t, opts)
				p := newStuckPipeline(t)
				ctx, leave := context.WithCancel(t.Context())
				defer leave()
				var heir *Lock
				var waiters sync.WaitGroup
				waiters.Go(func() {
					if err := acquireCall(l)(ctx); !errors.Is(err, context.Canceled) {
						t.Errorf("got %v, want Canceled", err)
					}
				})
				synctest.Wait()
				waiters.Go(func() { heir = mustAcquire(t, l, "r") })
				synctest.Wait()
				p.catchNext(d, 100*time.Millisecond)
				if err := holder.Release(t.Context()); err != nil { // wakes the first waiter
					t.Fatal(err)
				}
				synctest.Wait()
				leave()
				waiters.Wait()

				want := 1
				if !stillHeld {
					want = 0
					if err := heir.Release(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				pass(afterRechecks)
				p.send()
				wantLocks(t, d, "after the pipeline", want)
				pass(afterRechecks)
				wantLocks(t, d, "later", want)
			})
		})
	}
}

// The Locker itself frees these locks, so their holders need not call Release.
func TestLateAcquireIsReleasedIfTheLockEndsWithoutRelease(t *testing.T) {
	t.Parallel()
	const keep = time.Minute
	for name, c := range map[string]struct {
		opts  AcquireOptions
		close bool
		want  int
	}{
		"Close":                {close: true},
		"Close with KeepFor":   {opts: AcquireOptions{KeepFor: keep}, close: true, want: 1},
		"MaxHold":              {opts: AcquireOptions{MaxHold: time.Second}},
		"MaxHold with KeepFor": {opts: AcquireOptions{MaxHold: time.Second, KeepFor: keep}, want: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) {
				t.Helper()
				p := newStuckPipeline(t)
				p.catchNext(d, 0)
				l := d.locker(t, Options{})
				if _, err := l.Acquire(t.Context(), "r", &c.opts); err != nil {
					t.Fatal(err)
				}
				if c.close {
					if err := l.Close(); err != nil {
						t.Fatal(err)
					}
				}
				pass(afterRechecks)
				p.send()
				wantLocks(t, d, "after the pipeline", c.want)
			})
		})
	}
}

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
	seeds := uint64(15)
	if testenv.Full() {
		seeds = 50
	}
	for _, n := range []int{1, 3, 5} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			for seed := range seeds {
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
