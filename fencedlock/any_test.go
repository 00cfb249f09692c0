package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
)

func holdSlots(t *testing.T, d deployment, slots []string) []*Lock {
	t.Helper()
	l, locks := d.locker(t, Options{Label: "other"}), make([]*Lock, len(slots))
	for i, slot := range slots {
		locks[i] = mustAcquire(t, l, slot)
	}
	return locks
}

// wantIdle checks that n locks and no waiters are left.
func wantIdle(t *testing.T, d deployment, n int) {
	t.Helper()
	pass(50 * time.Millisecond)
	if live := d.live(); live != n {
		t.Errorf("%d locks are left, want %d", live, n)
	}
	holders := map[string]bool{}
	d.each(func(m *backendtest.Memory) {
		m.Edit(func(model *backendtest.Model) {
			for key, lock := range model.Locks {
				holders[key+lock.Holder] = true
			}
		})
	})
	d.each(func(m *backendtest.Memory) {
		m.Edit(func(model *backendtest.Model) {
			for key, queue := range model.Queues {
				if len(queue) > 0 {
					t.Errorf("%s still has waiters", key)
				}
			}
			for key, line := range model.Lines {
				// A slow quorum node may still list the lock's holder as a waiter. Ignore that.
				if slices.ContainsFunc(line.Waiters, func(w backendtest.Waiter) bool { return !holders[key+w.Holder] }) {
					t.Errorf("%s still has waiters at a node", key)
				}
			}
		})
	})
}

// loopSlots starts one goroutine per caller, which runs DoAny in a loop until ctx ends. It returns
// the number of jobs that each goroutine ran.
func loopSlots(ctx context.Context, t *testing.T, lockers []*Locker, callers int, slots []string, opts *AcquireOptions, job time.Duration) []int {
	t.Helper()
	counts := make([]int, callers)
	var inside sync.Map
	var wg sync.WaitGroup
	for i := range counts {
		wg.Go(func() {
			for ctx.Err() == nil {
				err := lockers[i%len(lockers)].DoAny(ctx, slots, opts, func(_ context.Context, f fencedstore.Fence) error {
					if _, two := inside.LoadOrStore(f.Resource, true); two {
						t.Errorf("two holders of %s", f.Resource)
					}
					defer inside.Delete(f.Resource)
					counts[i]++
					pass(job)
					return nil
				})
				if err != nil && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled) {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	return counts
}

func (d deployment) lockers(t *testing.T, n int) []*Locker {
	t.Helper()
	lockers := make([]*Locker, n)
	for i := range lockers {
		lockers[i] = d.locker(t, Options{})
	}
	return lockers
}

func total(counts []int) (n int) {
	for _, c := range counts {
		n += c
	}
	return n
}

// This test runs the test cases of Do with DoAny. When only "r" can become free, both calls must
// behave the same.
func TestAnyBehavesLikeOneLock(t *testing.T) {
	t.Parallel()
	for _, b := range behaviours {
		for _, servers := range []int{1, 3} {
			t.Run(fmt.Sprint(b.name, "/", servers), func(t *testing.T) {
				t.Parallel()
				b := b // copy, because parallel subtests share b
				single := b.run(t, servers, nil)
				b.slots = true
				if one := b.run(t, servers, []string{"r", "r"}); !maps.Equal(one, single) {
					t.Errorf("the hooks saw %v, and with Do %v", one, single)
				}
				if b.timeout > 0 || strings.HasPrefix(b.name, "Redis loses") || strings.Contains(b.name, "MaxOutage") || b.name == "never reachable" {
					return // in these cases, more slots would change the result
				}
				before := b.before
				b.before = func(s *scene) {
					s.each(func(m *backendtest.Memory) { m.Steal("s"); m.Steal("t") })
					if before != nil {
						before(s)
					}
				}
				if three := b.run(t, servers, []string{"t", "r", "s"}); !maps.Equal(three, single) {
					t.Errorf("beside held slots the hooks saw %v, and with Do %v", three, single)
				}
			})
		}
	}
}

func TestAnyRefusesBadArgumentsBeforeSending(t *testing.T) {
	t.Parallel()
	m := backendtest.NewMemory()
	l := testLocker(t, m, newSkewed(), nil)
	for name, err := range map[string]error{
		"no names":    l.DoAny(t.Context(), nil, nil, noWork),
		"empty name":  l.TryDoAny(t.Context(), []string{"a", ""}, nil, noWork),
		"long name":   l.DoAny(t.Context(), []string{"a", strings.Repeat("z", 1<<16)}, nil, noWork),
		"too many":    l.DoAny(t.Context(), numbered(MaxSlots+1), nil, noWork),
		"no function": l.DoAny(t.Context(), numbered(2), nil, nil),
		"no context":  l.DoAny(nil, numbered(2), nil, noWork), //nolint:staticcheck // that is the case
	} {
		if !errors.Is(err, ErrInvalidArgument) || m.Count(backendtest.Acquire) > 0 {
			t.Errorf("%s: got %v after %d requests, want ErrInvalidArgument after 0", name, err, m.Count(backendtest.Acquire))
		}
	}
	names := slices.Concat(numbered(MaxSlots), numbered(MaxSlots))
	given := slices.Clone(names)
	if err := l.DoAny(t.Context(), names, nil, noWork); err != nil || !slices.Equal(names, given) || m.Count(backendtest.Acquire) != 1 {
		t.Errorf("with duplicates: %v after %d requests, or the list was changed", err, m.Count(backendtest.Acquire))
	}
}

func TestAsManyTriesAsSlotsAllSucceed(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		withLatency(d, 100*time.Microsecond)
		slots, lockers := numbered(40), d.lockers(t, 3)
		got := make([]string, len(slots))
		var wg sync.WaitGroup
		for i := range slots {
			wg.Go(func() {
				k, err := lockers[i%3].TryAcquireAny(t.Context(), slots, nil)
				got[i] = k.Fence().Resource
				if err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if !slices.Equal(slices.Sorted(slices.Values(got)), slots) {
			t.Errorf("got %v, want each slot once", got)
		}
	})
}

func TestRefusalNamesTheSlotThatEndsFirst(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		slots, l := numbered(300), d.locker(t, Options{})
		holdSlots(t, d, slots[1:])
		if err := l.TryDoAny(t.Context(), slots, &AcquireOptions{KeepFor: time.Second, Label: "quota"}, noWork); err != nil {
			t.Fatal(err)
		}
		pass(300 * time.Millisecond)
		d[0].ResetCounts()
		err := l.TryDoAny(t.Context(), slots, nil, noWork)
		held, ok := errors.AsType[*HeldError](err)
		if !ok || held.Resource != slots[0] || !held.Kept || held.Label != "quota" || held.TTL != 700*time.Millisecond {
			t.Errorf("got %#v, want the kept slot", err)
		}
		if n := d[0].Count(backendtest.Acquire) + d[0].Count(backendtest.Propose); n > 1 {
			t.Errorf("%d slots were requested, want 1", n)
		}
	})
}

func TestWaiterKeepsOnlyTheFirstSlotThatComesFree(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		free func(ctx context.Context, locks []*Lock)
		took time.Duration
		left int
	}{
		"release": {func(ctx context.Context, locks []*Lock) { _ = locks[2].Release(ctx) }, 5 * time.Second, 4},
		"expiry":  {func(ctx context.Context, locks []*Lock) { _ = locks[2].Renew(ctx); crash(locks[2]) }, 5*time.Second + DefaultTTL, 4},
		"all at once": {func(ctx context.Context, locks []*Lock) {
			_ = (&LockSet{locks}).Release(ctx)
		}, 5 * time.Second, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
				slots, start := numbered(4), time.Now()
				locks := holdSlots(t, d, slots)
				time.AfterFunc(5*time.Second, func() { c.free(t.Context(), locks) })
				var claimed []fencedstore.Fence
				store := &claims{claim: func(_ context.Context, f fencedstore.Fence) error { claimed = append(claimed, f); return nil }}
				k, err := d.locker(t, Options{}).AcquireAny(t.Context(), slots, &AcquireOptions{KeepFor: time.Hour, Stores: []fencedstore.Claimer{store}})
				if took := time.Since(start); err != nil || (took-c.took).Abs() > 10*time.Millisecond || c.left > 1 && k.Fence().Resource != slots[2] {
					t.Fatalf("AcquireAny = %v, %v after %v; want a lock after %v ± 10ms, on %q unless all slots are free",
						k.Fence(), err, took, c.took, slots[2])
				}
				wantIdle(t, d, c.left)
				if !slices.Equal(claimed, []fencedstore.Fence{k.Fence()}) {
					t.Errorf("claimed %v, want only %v", claimed, k.Fence())
				}
				if err := k.ReleaseNow(t.Context()); err != nil {
					t.Error(err)
				}
				wantIdle(t, d, c.left-1)
			})
		})
	}
}

func TestLeavingTheOtherSlotsCutsNoRequestShort(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, slots := deployment(fakeQuorum(1)), numbered(2)
		locks := holdSlots(t, d, slots)
		d.fault(func(ctx context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Acquire && c.Entry != nil && c.Keys == backendtest.Keys(slots[0]) {
				pass(300 * time.Millisecond)
				if ctx.Err() != nil {
					t.Error("the request was cancelled")
				}
			}
			return nil
		})
		start := time.Now()
		time.AfterFunc(100*time.Millisecond, func() { _ = locks[1].Release(t.Context()) })
		if err := d.locker(t, Options{}).DoAny(t.Context(), slots, nil, noWork); err != nil || time.Since(start) != 100*time.Millisecond {
			t.Errorf("%v after %v, want no wait for the slow request", err, time.Since(start))
		}
		pass(200 * time.Millisecond)
		wantIdle(t, d, 1)
	})
}

func TestSlotsStayBusyAndEveryCallerIsServed(t *testing.T) {
	t.Parallel()
	for _, processes := range []int{1, 4, 16} {
		t.Run(fmt.Sprint(processes), func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
				withLatency(d, 100*time.Microsecond)
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				counts := loopSlots(ctx, t, d.lockers(t, processes), 16, numbered(4), nil, 20*time.Millisecond)
				if total(counts) < 360 || slices.Min(counts) < 12 {
					t.Errorf("%d of 400 possible jobs, by caller %v", total(counts), counts)
				}
				pass(2 * backend.RecheckAfter)
				wantIdle(t, d, 0)
			})
		})
	}
}

func TestRequestsPerJobDoNotGrowWithTheSlots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(1))
		ctx, cancel := context.WithTimeout(t.Context(), 400*time.Millisecond)
		defer cancel()
		jobs := total(loopSlots(ctx, t, d.lockers(t, 2), 300, numbered(100), nil, 20*time.Millisecond))
		if requests := d[0].Count(backendtest.Acquire) + d[0].Count(backendtest.Release); jobs < 1800 || requests > 4*jobs {
			t.Errorf("%d requests for %d of 2000 possible jobs", requests, jobs)
		}
	})
}

func TestKeepForMakesSlotsAQuota(t *testing.T) {
	t.Parallel()
	for _, job := range []time.Duration{time.Millisecond, 600 * time.Millisecond} {
		for _, processes := range []int{1, 12} {
			t.Run(fmt.Sprint(job, "/", processes), func(t *testing.T) {
				t.Parallel()
				onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
					ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second-time.Millisecond)
					defer cancel()
					counts := loopSlots(ctx, t, d.lockers(t, processes), 12, numbered(4), &AcquireOptions{KeepFor: time.Second}, job)
					if n := total(counts); n < 38 || n > 40 || slices.Min(counts) == 0 {
						t.Errorf("%d jobs, want 4 in each of 10 seconds; by caller %v", n, counts)
					}
				})
			})
		}
	}
}

func TestPlainAndOtherWaitersAreServedAmongBusySlots(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		const job = 20 * time.Millisecond
		slots, lockers := numbered(4), d.lockers(t, 3)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { loopSlots(ctx, t, lockers[:2], 12, slots, nil, job) })
		for i := range 12 {
			pass(30 * time.Millisecond)
			l, start, label := lockers[i%3], time.Now(), fmt.Sprint("call ", i)
			var err error
			if i%2 == 0 {
				err = l.Do(ctx, slots[0], nil, noWork)
			} else {
				err = l.DoAny(ctx, slots[:2], &AcquireOptions{Label: label}, noWork)
			}
			if took := time.Since(start); err != nil || took > 18*job {
				t.Errorf("%s: %v after %v, want at most eight turns of each process", label, err, took)
			}
		}
		cancel()
		wg.Wait()
	})
}

func TestNestedCallDoesNotWaitForASecondSlot(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		slots, l := numbered(2), d.locker(t, Options{})
		for _, slot := range slots {
			err := l.Do(t.Context(), slot, nil, func(ctx context.Context, _ fencedstore.Fence) error {
				if err := l.DoAny(ctx, slots, nil, noWork); !errors.Is(err, ErrReentrant) {
					t.Errorf("inside %s: got %v, want ErrReentrant", slot, err)
				}
				return errors.Join(l.TryDoAny(ctx, slots, nil, noWork), l.DoAny(ctx, []string{"x", "y"}, nil, noWork), l.DoAny(fencedstore.WithoutFences(ctx), slots, nil, noWork))
			})
			if err != nil {
				t.Error(err)
			}
		}
	})
}

func TestWaitersThatFailLeaveTheSlotToTheNext(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		slots, l := numbered(3), d.locker(t, Options{})
		locks := holdSlots(t, d, slots)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		broken := &AcquireOptions{Stores: []fencedstore.Claimer{&claims{claim: func(context.Context, fencedstore.Fence) error { return errStore }}}}
		var wg sync.WaitGroup
		wait := func(ctx context.Context, opts *AcquireOptions, want error) {
			wg.Go(func() {
				if err := l.DoAny(ctx, slots, opts, noWork); !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			})
			synctest.Wait()
		}
		wait(short, nil, ErrHeld)
		wait(t.Context(), broken, errStore)
		wait(t.Context(), nil, nil)
		pass(2 * time.Second)
		_ = locks[1].Release(t.Context())
		wg.Wait()
		wantIdle(t, d, 2)
	})
}

func TestOutageWhileAllSlotsAreHeld(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		opts     Options
		deadline bool
	}{
		"deadline":         {Options{}, true},
		"deadline, unfair": {Options{Unfair: true}, true},
		"MaxOutage":        {Options{MaxOutage: 3 * time.Second}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
				var failures atomic.Int64
				opts := c.opts
				opts.Hooks = &Hooks{RequestFailed: func(context.Context, string, error) { failures.Add(1) }}
				slots, l := numbered(3), d.locker(t, opts)
				holdSlots(t, d, slots)
				time.AfterFunc(time.Second, func() { d.fault(allDown) })
				// With MaxOutage set, all three callers must give up together. One after another,
				// they would miss this deadline.
				ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
				defer cancel()
				var wg sync.WaitGroup
				for i := range 3 {
					wg.Go(func() {
						err := l.DoAny(ctx, slots, &AcquireOptions{Label: fmt.Sprint(i / 2)}, noWork)
						if !errors.Is(err, ErrUnavailable) || errors.Is(err, ErrHeld) || errors.Is(err, context.DeadlineExceeded) != c.deadline {
							t.Errorf("got %v, want ErrUnavailable and not ErrHeld (context.DeadlineExceeded too: %t)", err, c.deadline)
						}
					})
				}
				wg.Wait()
				if failures.Load() == 0 {
					t.Error("RequestFailed was not called")
				}
				if err := d.locker(t, Options{}).DoAny(t.Context(), slots, nil, noWork); !errors.Is(err, ErrUnavailable) {
					t.Errorf("a Locker that has never been answered: got %v, want ErrUnavailable", err)
				}
			})
		})
	}
}

func TestSlotsOfOtherServersWorkWhileOneIsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, frozen := backendtest.NewHalfFrozen()
		frozen.Store(true)
		m.Fault(func(ctx context.Context, c *backendtest.Call) error {
			if m.Router(c.Keys.Lock) == "frozen" {
				return backendtest.Hang(ctx)
			}
			return nil
		})
		slots, l := []string{"ice1", "ice2", "ice3", "well"}, testLocker(t, m, newSkewed(), &Options{MaxOutage: 5 * time.Second})
		for range 10 {
			if err := l.TryDoAny(t.Context(), slots, nil, noWork); err != nil {
				t.Error(err)
			}
		}
		k := mustAcquire(t, l, "well")
		if err := l.TryDoAny(t.Context(), slots, nil, noWork); !errors.Is(err, ErrUnavailable) || errors.Is(err, ErrHeld) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
		time.AfterFunc(time.Minute, func() { _ = k.Release(t.Context()) })
		if err := l.DoAny(t.Context(), slots, nil, noWork); err != nil {
			t.Error(err)
		}
	})
}

func TestHooksSeeOneAcquireWithItsOwnValues(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		type key struct{}
		var mu sync.Mutex
		seen := map[any][]string{}
		note := func(ctx context.Context, event string) {
			mu.Lock()
			defer mu.Unlock()
			if call := ctx.Value(key{}); event != "renewed" || !slices.Contains(seen[call], event) {
				seen[call] = append(seen[call], event)
			}
		}
		span := func(ctx context.Context, event string) func() {
			note(ctx, event)
			return func() { note(ctx, "end") }
		}
		l := d.locker(t, Options{Hooks: &Hooks{
			Acquiring:     func(ctx context.Context, r string) context.Context { note(ctx, "acquiring "+r); return ctx },
			Waiting:       func(ctx context.Context, w Wait) func() { return span(ctx, fmt.Sprint("waiting ", w.Size)) },
			Contended:     func(ctx context.Context, _ *HeldError) { note(ctx, "contended") },
			Blocked:       func(ctx context.Context, r string) func() { return span(ctx, "blocked "+r) },
			Acquired:      func(ctx context.Context, f fencedstore.Fence, _ Acquisition) { note(ctx, "acquired "+f.Resource) },
			AcquireFailed: func(ctx context.Context, _ string, _ error) { note(ctx, "failed") },
			Renewed:       func(ctx context.Context, _ fencedstore.Fence, _ time.Duration) { note(ctx, "renewed") },
			Released:      func(ctx context.Context, _ fencedstore.Fence, _ time.Duration) { note(ctx, "released") },
		}})
		slots := []string{"c", "b", "a"}
		locks := holdSlots(t, d, slots)
		var wg sync.WaitGroup
		for i := range 2 {
			wg.Go(func() {
				_ = l.DoAny(context.WithValue(t.Context(), key{}, i), slots, nil, func(context.Context, fencedstore.Fence) error { pass(DefaultTTL / 2); return nil })
			})
		}
		pass(time.Second)
		_ = locks[1].Release(t.Context())
		wg.Wait()
		want := []string{"acquiring a", "waiting 1", "contended", "blocked a", "end", "end", "acquired b", "renewed", "released"}
		mu.Lock()
		defer mu.Unlock()
		if len(seen) != 2 || !slices.Equal(seen[0], want) || !slices.Equal(seen[1], want) {
			t.Errorf("got %q, want twice %q", seen, want)
		}
	})
}

func TestHookThatPanicsOrClosesDuringASlotWaitLeavesNothing(t *testing.T) {
	t.Parallel()
	for name, hook := range map[string]func(*Locker){"panic": func(*Locker) { panic(errPanic) }, "Close": func(l *Locker) { _ = l.Close() }} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
				var l *Locker
				var armed atomic.Bool
				l = d.locker(t, Options{Hooks: &Hooks{Answered: func(context.Context, string) {
					if armed.Load() {
						hook(l)
					}
				}}})
				slots := numbered(3)
				locks := holdSlots(t, d, slots)
				time.AfterFunc(time.Second, func() { armed.Store(true); _ = locks[0].Release(t.Context()) })
				var err error
				defer func() {
					if p := recover(); p == nil && !errors.Is(err, ErrClosed) {
						t.Errorf("got %v and no panic, want a panic or ErrClosed", err)
					}
					wantIdle(t, d, 2)
				}()
				_, err = l.AcquireAny(t.Context(), slots, nil)
			})
		})
	}
}
