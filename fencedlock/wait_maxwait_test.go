package fencedlock

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
)

const maxWait = 500 * time.Millisecond

func noWorkOnSet(context.Context, []fencedstore.Fence) error { return nil }

// waitingCall is a Locker call that waits for a lock, such as Do.
type waitingCall func(ctx context.Context, l *Locker, opts *AcquireOptions) error

// onEachWait runs test for each way to wait, on each backend, fair and unfair.
func onEachWait(t *testing.T, test func(t *testing.T, d deployment, opts Options, call waitingCall)) {
	t.Helper()
	for name, call := range map[string]waitingCall{
		"Do": func(ctx context.Context, l *Locker, opts *AcquireOptions) error {
			return l.Do(ctx, "r", opts, noWork)
		},
		"DoMany": func(ctx context.Context, l *Locker, opts *AcquireOptions) error {
			return l.DoMany(ctx, []string{"r", "z"}, opts, noWorkOnSet)
		},
		"DoAny": func(ctx context.Context, l *Locker, opts *AcquireOptions) error {
			return l.DoAny(ctx, []string{"r", "s"}, opts, noWork)
		},
	} {
		for order, unfair := range map[string]bool{"fair": false, "unfair": true} {
			t.Run(name+"/"+order, func(t *testing.T) {
				t.Parallel()
				onEachBackend(t, func(t *testing.T, d deployment) { test(t, d, Options{Unfair: unfair}, call) }) //nolint:thelper // it is the test
			})
		}
	}
}

// checkOverdue checks that call() gives up after the duration want, with ErrHeld and no other
// error.
func checkOverdue(t *testing.T, want time.Duration, call func() error) {
	t.Helper()
	began := time.Now()
	err := call()
	_, held := errors.AsType[*HeldError](err)
	others := []error{context.DeadlineExceeded, context.Canceled, ErrUnavailable, fencedstore.ErrUnknownOutcome}
	if !held || slices.ContainsFunc(others, func(other error) bool { return errors.Is(err, other) }) {
		t.Errorf("got %v, want only ErrHeld", err)
	}
	if took := time.Since(began); took < want || took > want+20*time.Millisecond {
		t.Errorf("returned after %v, want %v", took, want)
	}
}

func TestMaxWaitEndsEveryWaitAndLeavesNothing(t *testing.T) {
	t.Parallel()
	onEachWait(t, func(t *testing.T, d deployment, opts Options, call waitingCall) { //nolint:thelper // it is the test
		d.occupy(t, "r", time.Second)
		d.occupy(t, "s", time.Second)
		opts.MaxWait = maxWait
		l := d.locker(t, opts)
		var wg sync.WaitGroup
		wg.Go(func() { checkOverdue(t, maxWait, func() error { return call(t.Context(), l, nil) }) })
		for _, own := range []time.Duration{maxWait / 2, maxWait * 3 / 2} {
			pass(10 * time.Millisecond)
			wg.Go(func() {
				checkOverdue(t, own, func() error { return call(t.Context(), l, &AcquireOptions{MaxWait: own}) })
			})
		}
		wg.Wait()
		pass(maxWait / 2) // just after the releases
		if err := d.locker(t, Options{}).TryDoMany(t.Context(), []string{"r", "s", "z"}, nil, noWorkOnSet); err != nil {
			t.Errorf("a later caller: %v", err)
		}
	})
}

func TestMaxWaitCancelsNoRequestOrClaim(t *testing.T) {
	t.Parallel()
	onEachWait(t, func(t *testing.T, d deployment, opts Options, call waitingCall) { //nolint:thelper // it is the test
		opts.MaxWait = time.Millisecond
		opts.Stores = []fencedstore.Claimer{&claims{claim: workFor(time.Second)}}
		l := d.locker(t, opts)
		d.occupy(t, "other", time.Second)
		_ = l.Do(t.Context(), "other", nil, noWork) // subscribes, so later calls queue at once
		d.each(func(m *backendtest.Memory) {
			m.Delay(func(*backendtest.Call) time.Duration { return 50 * time.Millisecond })
		})
		if err := call(t.Context(), l, nil); err != nil {
			t.Error(err)
		}
	})
}

func TestMaxWaitLeavesAnOutageToMaxOutage(t *testing.T) {
	t.Parallel()
	onEachWait(t, func(t *testing.T, d deployment, opts Options, call waitingCall) { //nolint:thelper // it is the test
		d.occupy(t, "r", time.Hour)
		d.occupy(t, "s", time.Hour)
		opts.MaxOutage = 5 * time.Second
		l := d.locker(t, opts)
		for _, outage := range []struct {
			length time.Duration
			want   error
		}{{3 * time.Second, ErrHeld}, {10 * time.Second, ErrUnavailable}} {
			began := time.Now()
			var wg sync.WaitGroup
			for _, limit := range []time.Duration{2 * time.Second, time.Second} {
				wg.Go(func() {
					err := call(t.Context(), l, &AcquireOptions{MaxWait: limit})
					if took := time.Since(began); !errors.Is(err, outage.want) || took < 3*time.Second {
						t.Errorf("an outage of %v: got %v after %v, want %q after at least 3s", outage.length, err, took, outage.want)
					}
				})
				pass(10 * time.Millisecond)
			}
			d.fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
			pass(outage.length)
			d.fault(nil)
			wg.Wait()
			pass(5 * time.Second)
		}
	})
}

func TestMaxWaitLimitsAllWaitsOfASet(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		d.occupy(t, "a", 300*time.Millisecond)
		d.occupy(t, "b", 600*time.Millisecond)
		l := d.locker(t, Options{MaxWait: maxWait})
		checkOverdue(t, maxWait, func() error { return l.DoMany(t.Context(), []string{"a", "b"}, nil, noWorkOnSet) })
	})
}

func TestMaxWaitLimitsDoTxAndDoTicket(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		l := d.locker(t, Options{MaxWait: maxWait})
		var gone Ticket
		err := l.Do(t.Context(), "r", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			return HandOver(ctx, time.Second, func(_ context.Context, ticket Ticket) error {
				gone = ticket
				return nil
			})
		})
		if err != nil {
			t.Fatal(err)
		}
		d.occupy(t, "r", time.Hour) // blocks until the ticket has expired
		checkOverdue(t, maxWait, func() error { return l.DoTicket(t.Context(), gone, nil, noWorkOnSet) })
		checkOverdue(t, maxWait, func() error {
			return DoTx(t.Context(), l, newDeafStore(), []string{"r"}, nil, func(context.Context, int) error { return nil })
		})
	})
}

func TestElectIgnoresMaxWait(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		d.occupy(t, "r", 5*time.Second)
		var log warningLog
		err := d.locker(t, Options{MaxWait: maxWait, Logger: log.logger()}).Elect(t.Context(), "r", nil, noWork)
		if n := log.count("campaign failed"); err != nil || n != 0 {
			t.Errorf("got %v after %d failed campaigns, want no error after 0", err, n)
		}
	})
}

// When a waiter's MaxWait runs out, the next waiter of the same Locker must take over its place in
// the queue.
func TestMaxWaitKeepsTheOrderThatADeadlineKeeps(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		order := func(ctx context.Context, opts *AcquireOptions) []string {
			d.occupy(t, "r", time.Second)
			own := d.locker(t, Options{Label: "own"})
			served := make(chan string, 2)
			var wg sync.WaitGroup
			defer wg.Wait()
			wg.Go(func() { _ = own.Do(ctx, "r", opts, noWork) })
			for _, l := range []*Locker{own, d.locker(t, Options{Label: "other"})} {
				pass(10 * time.Millisecond)
				wg.Go(func() {
					_ = l.Do(t.Context(), "r", nil, func(context.Context, fencedstore.Fence) error {
						served <- l.opts.Label
						return nil
					})
				})
			}
			return []string{<-served, <-served}
		}
		want := order(expiringIn(t, maxWait), nil)
		got := order(t.Context(), &AcquireOptions{MaxWait: maxWait})
		if !slices.Equal(got, want) || got[0] != "own" {
			t.Errorf(`got the order %v with MaxWait and %v with a deadline, want the same order with "own" first`, got, want)
		}
	})
}

func TestNegativeMaxWaitIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, ofLocker := (&Options{MaxWait: -1}).complete()
		_, ofCall := deployment(fakeQuorum(1)).locker(t, Options{}).Acquire(t.Context(), "r", &AcquireOptions{MaxWait: -1})
		for name, err := range map[string]error{"Options.MaxWait": ofLocker, "AcquireOptions.MaxWait": ofCall} {
			if e, ok := errors.AsType[*ArgumentError](err); !ok || e.Name != name {
				t.Errorf("%s: got %v, want an ArgumentError with this name", name, err)
			}
		}
	})
}

// Calls arrive at 40 a second, but the lock can serve only ten. MaxWait must reject the excess, so
// that ten a second still succeed.
func TestMaxWaitKeepsAnOverloadedNameAtItsCapacity(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		var log warningLog
		opts := Options{MaxWait: maxWait, Logger: log.logger()}
		replicas := []*Locker{d.locker(t, opts), d.locker(t, opts)}
		var served atomic.Int64
		var wg sync.WaitGroup
		for i := range 400 {
			wg.Go(func() {
				err := replicas[i%2].Do(expiringIn(t, time.Second), "r", nil, workFor(100*time.Millisecond))
				if err == nil {
					served.Add(1)
				} else if !errors.Is(err, ErrHeld) {
					t.Error(err)
				}
			})
			pass(25 * time.Millisecond)
		}
		wg.Wait()
		if n := log.count("WARN"); served.Load() < 100 || n != 0 {
			t.Errorf("served %d in ten seconds, with %d warnings", served.Load(), n)
		}
	})
}

// A lock that was released with KeepFor expires without a wake-up message. So a waiter must check
// the lock once more when MaxWait ends.
func TestMaxWaitEndsWithALookAtTheLock(t *testing.T) {
	t.Parallel()
	onEachWait(t, func(t *testing.T, d deployment, opts Options, call waitingCall) { //nolint:thelper // it is the test
		holder := d.onLocalNetwork().locker(t, Options{})
		l := d.locker(t, opts)
		for _, keep := range []time.Duration{time.Second, 1990 * time.Millisecond} {
			set, err := holder.AcquireMany(t.Context(), []string{"r", "s"}, &AcquireOptions{KeepFor: keep})
			if err != nil {
				t.Fatal(err)
			}
			time.AfterFunc(900*time.Millisecond, func() { _ = set.Release(t.Context()) })
			if err := call(t.Context(), l, &AcquireOptions{MaxWait: 2 * time.Second}); err != nil {
				t.Errorf("kept for %v: %v", keep, err)
			}
			pass(time.Second)
		}
	})
}

func TestMaxWaitLooksAtTheSlotsBehindACallWithoutALimit(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		names := []string{"r", "s"}
		set, err := d.locker(t, Options{}).AcquireMany(t.Context(), names, &AcquireOptions{KeepFor: time.Second})
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(900*time.Millisecond, func() { _ = set.Release(t.Context()) })
		d.each(func(m *backendtest.Memory) {
			m.Delay(func(*backendtest.Call) time.Duration { return 10 * time.Millisecond })
		})
		l := d.locker(t, Options{})
		var wg sync.WaitGroup
		for _, limit := range []time.Duration{0, 1500 * time.Millisecond} {
			wg.Go(func() {
				if err := l.DoAny(t.Context(), names, &AcquireOptions{MaxWait: limit}, workFor(time.Second)); err != nil {
					t.Errorf("MaxWait %v: %v", limit, err)
				}
			})
			pass(100 * time.Millisecond)
		}
		wg.Wait()
	})
}

func TestShortMaxWaitOnManySlotsStaysQuickAndCheap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(1))
		names := numbered(100)
		if _, err := d.locker(t, Options{}).AcquireMany(t.Context(), names, nil); err != nil {
			t.Fatal(err)
		}
		const limit = 10 * time.Millisecond
		l := d.locker(t, Options{MaxWait: limit})
		var wg sync.WaitGroup
		for range 400 {
			wg.Go(func() { checkOverdue(t, limit, func() error { return l.DoAny(t.Context(), names, nil, noWork) }) })
			pass(limit / 2)
		}
		wg.Wait()
		if n := d[0].Count(backendtest.Acquire) / len(names); n > 25 {
			t.Errorf("%d requests for each slot in two seconds", n)
		}
	})
}
