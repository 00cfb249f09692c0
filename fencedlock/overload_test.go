package fencedlock

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
	"github.com/fenced-go/fenced/fencedstore"
)

type warningLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (w *warningLog) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(p)
}

func (w *warningLog) logger() *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

func (w *warningLog) count(text string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Count(w.text.String(), text)
}

// workFor returns a job, or a claim, that takes d unless its context ends.
func workFor(d time.Duration) func(context.Context, fencedstore.Fence) error {
	return func(ctx context.Context, _ fencedstore.Fence) error {
		retry.Sleep(d, ctx.Done(), nil)
		return ctx.Err()
	}
}

func expiringIn(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// occupy holds resource with a separate Locker, and releases it after length.
func (d deployment) occupy(t *testing.T, resource string, length time.Duration) {
	t.Helper()
	k := mustAcquire(t, d.locker(t, Options{}), resource)
	synctest.Wait()
	time.AfterFunc(length, func() { _ = k.Release(t.Context()) })
}

func TestWarningOfADeadlineThatEndsUnderTheLock(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	do := func(work time.Duration) func(context.Context, *Locker) {
		return func(ctx context.Context, l *Locker) { _ = l.Do(ctx, "r", nil, workFor(work)) }
	}
	acquire := func(wait, parent context.Context, l *Locker) {
		k, _ := l.Acquire(wait, "r", nil)
		_, cancel := k.Context(parent)
		defer cancel()
		pass(time.Second)
		_ = k.Release(parent)
	}
	for name, c := range map[string]struct {
		heldFor time.Duration
		call    func(ctx context.Context, l *Locker) // ctx lasts a second
		want    int
	}{
		"in the work":        {900 * ms, do(200 * ms), 1},
		"work ends in time":  {900 * ms, do(50 * ms), 0},
		"after a short wait": {300 * ms, do(time.Second), 0},
		"in the wait":        {1100 * ms, do(ms), 0},
		"in the claim": {900 * ms, func(ctx context.Context, l *Locker) {
			slow := &claims{claim: workFor(200 * ms)}
			_, _ = l.Acquire(ctx, "r", &AcquireOptions{Stores: []fencedstore.Claimer{slow}})
		}, 1},
		"under a set": {900 * ms, func(ctx context.Context, l *Locker) {
			_ = l.DoMany(ctx, []string{"a", "r"}, nil, func(ctx context.Context, f []fencedstore.Fence) error {
				return workFor(200*ms)(ctx, f[0])
			})
		}, 1},
		"under a slot": {900 * ms, func(ctx context.Context, l *Locker) {
			_ = l.DoAny(ctx, []string{"r", "s"}, nil, workFor(200*ms))
		}, 1},
		"under Lock.Context": {900 * ms, func(ctx context.Context, l *Locker) { acquire(ctx, ctx, l) }, 1},
		"deadline only for the wait": {900 * ms, func(ctx context.Context, l *Locker) {
			acquire(ctx, context.WithoutCancel(ctx), l)
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
				var log warningLog
				l := d.locker(t, Options{Logger: log.logger()})
				d.occupy(t, "s", time.Hour)
				for range 2 { // a name is reported once
					d.occupy(t, "r", c.heldFor)
					c.call(expiringIn(t, time.Second), l)
				}
				if got := log.count("MaxWait"); got != c.want {
					t.Errorf("got %d warnings, want %d", got, c.want)
				}
				if got := log.count("resource=r "); got != c.want {
					t.Errorf("%d warnings name the busy resource, want %d", got, c.want)
				}
			})
		})
	}
}

func TestWarningsHaveSeparateQuotas(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		var log warningLog
		l := d.locker(t, Options{Logger: log.logger(), Stores: []fencedstore.Claimer{&claims{}}})
		d.occupy(t, "r", 900*time.Millisecond)
		_ = l.Do(expiringIn(t, time.Second), "r", nil, workFor(time.Second))
		_ = mustAcquire(t, l, "r").Release(t.Context())
		for _, text := range []string{"MaxWait", "guarded no write"} {
			if n := log.count(text); n != 1 {
				t.Errorf("%d warnings say %q, want 1", n, text)
			}
		}
	})
}

// stallUntil makes the servers hang until the time end.
func (d deployment) stallUntil(end time.Time, early time.Duration) {
	d.fault(func(ctx context.Context, _ *backendtest.Call) error {
		if limit, ok := ctx.Deadline(); ok && limit.Before(end) {
			// As on a real socket, time out slightly before the context's deadline.
			socket, cancel := context.WithDeadline(ctx, limit.Add(-early))
			defer cancel()
			return backendtest.Hang(socket)
		}
		pass(time.Until(end))
		return nil
	})
}

func TestDeadlineThatCutsAWaitersRequestIsNoOutage(t *testing.T) {
	t.Parallel()
	for name, early := range map[string]time.Duration{"context first": 0, "socket first": time.Microsecond} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
				d.occupy(t, "r", time.Hour)
				var failures atomic.Int64
				l := d.locker(t, Options{Hooks: &Hooks{RequestFailed: func(context.Context, string, error) { failures.Add(1) }}})
				var wg sync.WaitGroup
				for i := range 10 {
					wg.Go(func() {
						_, err := l.Acquire(expiringIn(t, time.Second), "r", nil)
						if !errors.Is(err, ErrHeld) || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrUnavailable) {
							t.Errorf("waiter %d: %v", i, err)
						}
					})
					pass(60 * time.Millisecond)
				}
				pass(390 * time.Millisecond)
				d.stallUntil(time.Now().Add(200*time.Millisecond), early)
				wg.Wait()
				if n := failures.Load(); n != 0 {
					t.Errorf("%d calls of RequestFailed", n)
				}
			})
		})
	}
}

// Redis stops answering, but each caller's deadline expires before its request can time out. After
// 400 ms without a reply, the callers must get ErrUnavailable anyway.
func TestOverloadDoesNotHideAFrozenRedis(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		d.occupy(t, "r", time.Hour)
		l := d.locker(t, Options{})
		frozenAt := time.Now().Add(2 * time.Second)
		time.AfterFunc(time.Until(frozenAt), func() { d.stallUntil(frozenAt.Add(time.Minute), time.Microsecond) })
		var wg sync.WaitGroup
		for range 50 {
			wg.Go(func() {
				_, err := l.Acquire(expiringIn(t, time.Second), "r", nil)
				if frozen := time.Since(frozenAt); frozen > 400*time.Millisecond && !errors.Is(err, ErrUnavailable) {
					t.Errorf("got %v when Redis had been frozen for %v, want ErrUnavailable", err, frozen)
				}
			})
			pass(60 * time.Millisecond)
		}
		wg.Wait()
		d.fault(nil)
	})
}

// canceledIn returns the context of a request whose client disconnects after d.
func canceledIn(parent context.Context, d time.Duration) context.Context {
	ctx, cancel := context.WithCancel(parent)
	time.AfterFunc(d, cancel)
	return ctx
}

func sendRequests(handle func(i int)) {
	var wg sync.WaitGroup
	for i := range 120 {
		wg.Go(func() { handle(i) })
		pass(25 * time.Millisecond)
	}
	wg.Wait()
}

func TestWarningOfClientsThatDisconnectUnderTheLock(t *testing.T) {
	t.Parallel()
	work := workFor(100 * time.Millisecond)
	for name, c := range map[string]struct {
		call func(ctx context.Context, l *Locker)
		want int
	}{
		"in the work": {func(ctx context.Context, l *Locker) { _ = l.Do(ctx, "r", nil, work) }, 1},
		"before a distant deadline": {func(ctx context.Context, l *Locker) {
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			_ = l.Do(ctx, "r", nil, work)
		}, 1},
		"in the claim": {func(ctx context.Context, l *Locker) {
			_ = l.Do(ctx, "r", &AcquireOptions{Stores: []fencedstore.Claimer{&claims{claim: work}}}, noWork)
		}, 1},
		"under a slot": {func(ctx context.Context, l *Locker) { _ = l.DoAny(ctx, []string{"r"}, nil, work) }, 1},
		"under a set": {func(ctx context.Context, l *Locker) {
			_ = l.DoMany(ctx, []string{"r", time.Now().String()}, nil, func(ctx context.Context, f []fencedstore.Fence) error {
				return work(ctx, f[0])
			})
		}, 1},
		"with MaxWait": {func(ctx context.Context, l *Locker) {
			_ = l.Do(ctx, "r", &AcquireOptions{MaxWait: 500 * time.Millisecond}, work)
		}, 0},
		"the work cancels its own context": {func(ctx context.Context, l *Locker) {
			ctx = context.WithoutCancel(ctx)
			k, _ := l.Acquire(ctx, "r", nil)
			ctx, cancel := context.WithCancel(ctx)
			ctx, stop := k.Context(ctx)
			defer stop()
			_ = work(ctx, k.Fence())
			cancel()
			_ = k.Release(ctx)
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
				var log warningLog
				l := d.locker(t, Options{Logger: log.logger()})
				sendRequests(func(int) { c.call(canceledIn(t.Context(), time.Second), l) })
				if got := log.count(overloadWarning); got != c.want {
					t.Errorf("got %d warnings, want %d", got, c.want)
				}
			})
		})
	}
}

func TestWarningOfABurstThatIsShorterThanItsClientsTimeout(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		var log warningLog
		l := d.locker(t, Options{Logger: log.logger()})
		sendRequests(func(int) { _ = l.Do(canceledIn(t.Context(), 5*time.Second), "r", nil, workFor(time.Second)) })
		if got := log.count(overloadWarning); got != 1 {
			t.Errorf("got %d warnings, want 1", got)
		}
	})
}

func TestClientsThatDisconnectAreServedInOrder(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		l := d.locker(t, Options{Logger: new(warningLog).logger()})
		var order []int
		sendRequests(func(i int) {
			_ = l.Do(canceledIn(t.Context(), time.Second), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
				order = append(order, i)
				return workFor(100*time.Millisecond)(ctx, f)
			})
		})
		if !slices.IsSorted(order) {
			t.Errorf("got %v, want the order of arrival", order)
		}
	})
}

func TestLoneCancellationsAndShutdownsAreNoOverload(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		var log warningLog
		l := d.locker(t, Options{Logger: log.logger()})
		names := numbered(10)
		for range 5 {
			d.occupy(t, names[0], 900*time.Millisecond)
			_ = l.Do(canceledIn(t.Context(), time.Second), names[0], nil, workFor(time.Hour))
			pass(time.Second)
		}
		if got := log.count(overloadWarning); got != 0 {
			t.Errorf("got %d warnings of lone cancellations, want none", got)
		}

		// Simulate a shutdown that cancels the calls one by one, just after the locks become free.
		// That must not be logged as overload.
		for _, name := range names {
			d.occupy(t, name, 4*time.Second)
		}
		shutdown := time.Now().Add(4100 * time.Millisecond)
		sendRequests(func(i int) {
			ctx := canceledIn(t.Context(), time.Until(shutdown)+time.Duration(i)*time.Millisecond)
			_ = l.Do(ctx, names[i%len(names)], nil, workFor(time.Hour))
		})
		if got := log.count(overloadWarning); got != 0 {
			t.Errorf("got %d warnings of a shutdown, want none", got)
		}
	})
}
