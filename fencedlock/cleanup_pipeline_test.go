package fencedlock

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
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
