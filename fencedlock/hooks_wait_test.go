package fencedlock

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

type waitGauge struct {
	mu    sync.Mutex
	waits map[Wait]int
}

func (g *waitGauge) waiting(_ context.Context, w Wait) func() {
	g.add(w, 1)
	return func() { g.add(w, -1) }
}

func (g *waitGauge) add(w Wait, n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waits[w] += n
	if g.waits[w] == 0 {
		delete(g.waits, w)
	}
}

func (g *waitGauge) want(t *testing.T, want map[Wait]int) {
	t.Helper()
	synctest.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	if !maps.Equal(g.waits, want) {
		t.Errorf("got the waits %v, want %v", g.waits, want)
	}
}

func doesPanic(fn func()) bool { return testenv.PanicOf(fn) != nil }

func TestEveryWaitEnds(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		g := &waitGauge{waits: map[Wait]int{}}
		l := d.locker(t, Options{TTL: ttl, Hooks: &Hooks{Waiting: g.waiting}})
		k := mustAcquire(t, l, "b")
		g.want(t, nil)

		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { _ = l.Do(t.Context(), "b", &AcquireOptions{MaxHold: ttl}, noWork) })
		wg.Go(func() { _, _ = l.AcquireMany(ctx, []string{"a", "b", "c"}, nil) })
		wg.Go(func() { _ = l.Elect(ctx, "b", nil, noWork) })
		pass(ttl)
		g.want(t, map[Wait]int{
			{Resource: "a", Size: 3}: 1, {Resource: "b", Index: 1, Size: 3}: 1, {Resource: "c", Index: 2, Size: 3}: 1,
			{Resource: "b", Size: 1, Expiring: true}: 1, {Resource: "b", Size: 1, Election: true}: 1,
		})
		cancel()
		pass(ttl)
		g.want(t, map[Wait]int{{Resource: "b", Size: 1, Expiring: true}: 1})
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}
		wg.Wait()
		g.want(t, nil)

		broken := &claims{claim: func(context.Context, fencedstore.Fence) error { panic("broken") }}
		if !doesPanic(func() {
			_, _ = l.AcquireMany(t.Context(), []string{"a", "b"}, &AcquireOptions{Stores: []fencedstore.Claimer{broken}})
		}) {
			t.Error("the store's panic was swallowed")
		}
		g.want(t, nil)
	})
}

func TestRequestsFailWhileAnAcquireWaitsThroughAnOutage(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		var failures atomic.Int32
		l := d.locker(t, Options{TTL: ttl, Hooks: &Hooks{RequestFailed: func(_ context.Context, resource string, err error) {
			failures.Add(1)
			if resource != "r" || !errors.Is(err, ErrUnavailable) {
				t.Errorf("the request for %q failed with %v", resource, err)
			}
		}}})
		if err := l.Do(t.Context(), "r", nil, noWork); err != nil || failures.Load() != 0 {
			t.Fatalf("%v, after %d failures", err, failures.Load())
		}
		d.fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		done := make(chan error)
		go func() { done <- l.Do(t.Context(), "r", nil, noWork) }()
		for range 3 {
			before := failures.Load()
			pass(ttl)
			if failures.Load() == before {
				t.Errorf("no failure was reported after the first %d", before)
			}
		}
		d.fault(nil)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestWorkGetsTheValuesOfTheWorkingHook(t *testing.T) {
	t.Parallel()
	type lockKey struct{}
	type workKey struct{}
	synctest.Test(t, func(t *testing.T) {
		store := &claims{claim: func(ctx context.Context, _ fencedstore.Fence) error {
			if ctx.Value(workKey{}) != nil {
				t.Error("a claim was reported as work")
			}
			return nil
		}}
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{TTL: ttl, Stores: []fencedstore.Claimer{store}, Hooks: &Hooks{
			Acquiring: func(ctx context.Context, resource string) context.Context {
				return context.WithValue(ctx, lockKey{}, resource)
			},
			Working: func(ctx, parent context.Context) context.Context {
				return context.WithValue(parent, workKey{}, ctx.Value(lockKey{}))
			},
		}})
		var works []context.Context
		err := errors.Join(
			l.Do(t.Context(), "a", nil, func(ctx context.Context, _ fencedstore.Fence) error { works = append(works, ctx); return nil }),
			l.DoMany(t.Context(), []string{"b", "a"}, nil, func(ctx context.Context, _ []fencedstore.Fence) error { works = append(works, ctx); return nil }),
		)
		if err != nil {
			t.Fatal(err)
		}
		for i, work := range works {
			if work.Value(workKey{}) != "a" || !errors.Is(context.Cause(work), ErrReleased) {
				t.Errorf("call %d: got the value %v and the cause %v, want %q and ErrReleased", i, work.Value(workKey{}), context.Cause(work), "a")
			}
		}
	})
}

func TestPanicInAHookOfTheWorkLeavesNoLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, hooks := range []*Hooks{
			{Working: func(_, _ context.Context) context.Context { panic("broken") }},
			{Worked: func(context.Context, fencedstore.Fence, error) { panic("broken") }},
		} {
			l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{TTL: ttl, Hooks: hooks})
			if !doesPanic(func() { _ = l.Do(t.Context(), "r", nil, noWork) }) {
				t.Error("the hook's panic was swallowed")
			}
			if _, err := l.TryAcquire(t.Context(), "r", nil); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestWaiterReportsTheEndOfAnOutage(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		var answers atomic.Int32
		l := d.locker(t, Options{TTL: time.Hour, Hooks: &Hooks{Answered: func(context.Context, string) { answers.Add(1) }}})
		mustAcquire(t, l, "r")
		if answers.Load() != 1 {
			t.Errorf("a free lock took %d answers", answers.Load())
		}
		go func() { _ = l.Do(t.Context(), "r", nil, noWork) }()
		pass(time.Minute)
		for _, down := range []bool{true, false} {
			d.fault(nil)
			if down {
				d.fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
			}
			before := answers.Load()
			pass(time.Minute)
			if (answers.Load() == before) != down {
				t.Errorf("got %d answers (Redis is down: %t), want none while it is down and some while it is up", answers.Load()-before, down)
			}
		}
	})
}

func TestInterruptedLeavesOutTheWaitForAHolder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var got []time.Duration
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{TTL: time.Hour, Hooks: &Hooks{
			Interrupted: func(_ context.Context, _ string, pending time.Duration) { got = append(got, pending) },
		}})
		frozen := &claims{claim: func(ctx context.Context, _ fencedstore.Fence) error { <-ctx.Done(); return ctx.Err() }}
		k := mustAcquire(t, l, "r")
		time.AfterFunc(5*time.Second, func() { _ = k.Release(t.Context()) })
		_, _ = l.TryAcquire(t.Context(), "r", nil)
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			_, _ = l.Acquire(ctx, "r", &AcquireOptions{Stores: []fencedstore.Claimer{frozen}})
			cancel()
		}
		if want := []time.Duration{0, time.Second}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestWorkedGetsTheResultOrThePanic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var got []error
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{TTL: ttl, Hooks: &Hooks{
			Worked: func(_ context.Context, _ fencedstore.Fence, err error) { got = append(got, err) },
		}})
		_ = l.Do(t.Context(), "r", nil, noWork)
		_ = l.DoMany(t.Context(), []string{"a", "b"}, nil, func(context.Context, []fencedstore.Fence) error { return errors.ErrUnsupported })
		doesPanic(func() {
			_ = l.Do(t.Context(), "r", nil, func(context.Context, fencedstore.Fence) error { panic("broken") })
		})
		if want := []error{nil, errors.ErrUnsupported, errNotReturned}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestSetIsBlockedByOneLockAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := &waitGauge{waits: map[Wait]int{}}
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{TTL: ttl, Hooks: &Hooks{
			Blocked: func(ctx context.Context, resource string) func() { return g.waiting(ctx, Wait{Resource: resource}) },
		}})
		held := []*Lock{mustAcquire(t, l, "a"), mustAcquire(t, l, "b")}
		go func() { _, _ = l.AcquireMany(t.Context(), []string{"a", "b", "c"}, nil) }()
		for _, k := range held {
			pass(ttl)
			g.want(t, map[Wait]int{{Resource: k.Fence().Resource}: 1})
			if err := k.Release(t.Context()); err != nil {
				t.Error(err)
			}
		}
		pass(ttl)
		g.want(t, nil)
	})
}
