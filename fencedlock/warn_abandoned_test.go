package fencedlock

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// collectAndRenew runs the garbage collector, and waits for the next renewal. That is when the
// Locker notices abandoned locks.
func collectAndRenew() {
	synctest.Wait()
	runtime.GC()
	pass(DefaultTTL)
	synctest.Wait()
}

// dropLock abandons a lock without releasing it, and returns the lock's context. Holding on to that
// context must not keep the Lock from being garbage collected.
func dropLock(k releasable, err error) (context.Context, error) {
	ctx, cancel := k.Context(context.Background())
	cancel()
	return ctx, err
}

// The tests in this file are not parallel, because their forced garbage collections would disturb
// tests with short leases.
func TestDroppedLockOfEachCallIsReportedOnceAndStaysHeld(t *testing.T) {
	captured := captureDefaultLog(t)
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		d := deployment(fakeQuorum(1))
		var l *Locker
		slots := []string{"r", "busy"}
		for name, acquire := range map[string]func() (releasable, error){
			"Acquire":        func() (releasable, error) { return l.Acquire(ctx, "r", nil) },
			"TryAcquire":     func() (releasable, error) { return l.TryAcquire(ctx, "r", nil) },
			"AcquireAny":     func() (releasable, error) { return l.AcquireAny(ctx, slots, nil) },
			"TryAcquireAny":  func() (releasable, error) { return l.TryAcquireAny(ctx, slots, nil) },
			"AcquireMany":    func() (releasable, error) { return l.AcquireMany(ctx, []string{"r"}, nil) },
			"TryAcquireMany": func() (releasable, error) { return l.TryAcquireMany(ctx, []string{"r"}, nil) },
			"Accept":         func() (releasable, error) { return l.Accept(ctx, ticketFor(t, l, "r"), nil) },
			"AcceptMany":     func() (releasable, error) { return l.AcceptMany(ctx, ticketFor(t, l, "r"), nil) },
			"KeepFor without a release": func() (releasable, error) {
				return l.TryAcquire(ctx, "r", &AcquireOptions{KeepFor: time.Second})
			},
		} {
			l = d.locker(t, Options{})
			busy := mustAcquire(t, l, "busy")
			before := captured.count(abandonedWarning + `" fence.resource=r `)
			work, err := dropLock(acquire())
			collectAndRenew()
			got := captured.count(abandonedWarning+`" fence.resource=r `) - before
			if err != nil || got != 1 || d.live() != 2 {
				t.Errorf("%s: got %v, %d warnings and %d locks, want nil, 1 and 2", name, err, got, d.live())
			}
			runtime.KeepAlive(work)
			if err := errors.Join(busy.Release(ctx), l.Close()); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestDroppedSetHasTheDailyLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log warningLog
		l := deployment(fakeQuorum(1)).locker(t, Options{Logger: log.logger()})
		names := numbered(30)
		for i := range names {
			names[i] = "order/" + names[i]
		}
		_, err := dropLock(l.AcquireMany(t.Context(), names, nil))
		collectAndRenew()
		if got := log.count(abandonedWarning); err != nil || got != 10 {
			t.Errorf("got %v and %d warnings, want nil and 10", err, got)
		}
	})
}

func TestLockThatIsNotAbandonedCausesNoWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		var l *Locker
		work := func(context.Context, fencedstore.Fence) error {
			collectAndRenew()
			return nil
		}
		releaseLater := func(k releasable, acquireErr error) (err error) {
			defer func() { err = errors.Join(err, k.Release(ctx)) }()
			collectAndRenew()
			return acquireErr
		}
		for name, hold := range map[string]func() error{
			"Do":                 func() error { return l.Do(ctx, "r", nil, work) },
			"Elect":              func() error { return l.Elect(ctx, "r", nil, work) },
			"AcceptDo":           func() error { return l.AcceptDo(ctx, ticketFor(t, l, "r"), nil, work) },
			"a deferred Release": func() error { return releaseLater(l.Acquire(ctx, "r", nil)) },
			"a set":              func() error { return releaseLater(l.AcquireMany(ctx, numbered(3), nil)) },
			"KeepFor":            func() error { return releaseLater(l.Acquire(ctx, "r", &AcquireOptions{KeepFor: time.Hour})) },
			"a ticket": func() error {
				ticketFor(t, l, "r")
				return nil
			},
			"MaxHold": func() error {
				_, err := l.Acquire(ctx, "r", &AcquireOptions{MaxHold: time.Hour})
				return err
			},
			"Done": func() error {
				done := mustAcquire(t, l, "r").Done()
				go func() { <-done }()
				return nil
			},
		} {
			var log warningLog
			l = deployment(fakeQuorum(1)).locker(t, Options{Logger: log.logger()})
			err := hold()
			collectAndRenew()
			if got := log.count(abandonedWarning); err != nil || got != 0 {
				t.Errorf("%s: got %v and %d warnings, want nil and none", name, err, got)
			}
		}
	})
}

func TestZeroLockIsLoggedAsAGroup(t *testing.T) {
	t.Parallel()
	if got := new(Lock).LogValue(); got.Kind() != slog.KindGroup {
		t.Errorf("got %v, want a group", got)
	}
}
