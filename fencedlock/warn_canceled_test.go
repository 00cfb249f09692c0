package fencedlock

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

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

// disconnectUnder overloads resource with requests whose clients leave after a second.
func disconnectUnder(t *testing.T, l *Locker, resource string) {
	t.Helper()
	sendRequests(func(int) {
		_ = l.Do(canceledIn(t.Context(), time.Second), resource, nil, workFor(100*time.Millisecond))
	})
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
		"with the advised deadline": {func(ctx context.Context, l *Locker) {
			ctx, cancel := context.WithTimeout(ctx, 900*time.Millisecond)
			defer cancel()
			_ = l.Do(ctx, "r", nil, work)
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
				if got := log.count(canceledWarning); got != c.want {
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
		if got := log.count(canceledWarning); got != 1 {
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
		if got := log.count(canceledWarning); got != 0 {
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
		if got := log.count(canceledWarning); got != 0 {
			t.Errorf("got %d warnings of a shutdown, want none", got)
		}
	})
}

func TestWarningsHaveSeparateQuotas(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		var log warningLog
		l := d.locker(t, Options{Logger: log.logger(), Stores: []fencedstore.Claimer{&claims{}}})
		disconnectUnder(t, l, "r")
		_ = mustAcquire(t, l, "r").Release(t.Context())
		for _, text := range []string{canceledWarning, "guarded no write"} {
			if n := log.count(text); n != 1 {
				t.Errorf("%d warnings say %q, want 1", n, text)
			}
		}
	})
}
