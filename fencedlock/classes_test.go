package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
)

// lockedCall runs fn under a lock on "r", and perhaps on further names.
type lockedCall func(ctx context.Context, fn func(context.Context) error) error

func withFences[F any](fn func(context.Context) error) func(context.Context, F) error {
	return func(ctx context.Context, _ F) error { return fn(ctx) }
}

// prepareCall returns the named method of l as a lockedCall. test/dotx has the cases of DoTx.
func prepareCall(t *testing.T, l *Locker, method string, opts *AcquireOptions) lockedCall {
	t.Helper()
	var ticket Ticket
	if method == "DoTicket" || strings.HasPrefix(method, "Accept") {
		ticket = ticketFor(t, l, "r")
	}
	names := []string{"r", "s"}
	return func(ctx context.Context, fn func(context.Context) error) error {
		one := withFences[fencedstore.Fence](fn)
		many := withFences[[]fencedstore.Fence](fn)
		return map[string]func() error{
			"Do":           func() error { return l.Do(ctx, "r", opts, one) },
			"TryDo":        func() error { return l.TryDo(ctx, "r", opts, one) },
			"DoMany":       func() error { return l.DoMany(ctx, names, opts, many) },
			"TryDoMany":    func() error { return l.TryDoMany(ctx, names, opts, many) },
			"DoAny":        func() error { return l.DoAny(ctx, names, opts, one) },
			"TryDoAny":     func() error { return l.TryDoAny(ctx, names, opts, one) },
			"DoTicket":     func() error { return l.DoTicket(ctx, ticket, opts, many) },
			"AcceptDo":     func() error { return l.AcceptDo(ctx, ticket, opts, one) },
			"AcceptDoMany": func() error { return l.AcceptDoMany(ctx, ticket, opts, many) },
			"Elect":        func() error { return l.Elect(ctx, "r", opts, one) },
		}[method]()
	}
}

var (
	doMethods  = []string{"Do", "TryDo", "DoMany", "TryDoMany", "DoAny", "TryDoAny", "DoTicket", "AcceptDo", "AcceptDoMany"}
	allMethods = append(slices.Clip(doMethods), "Elect")
)

func onEachMethod(t *testing.T, methods []string, test func(t *testing.T, d deployment, method string)) {
	t.Helper()
	for _, method := range methods {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) {
				t.Helper()
				test(t, d, method)
			})
		})
	}
}

// wantClasses checks that err matches the wanted classes and no others, also with errors.As.
func wantClasses(t *testing.T, err error, want ...error) {
	t.Helper()
	for _, class := range []error{ErrHeld, ErrLost, ErrClosed, fencedstore.ErrUnknownOutcome, context.Canceled, context.DeadlineExceeded, errJob} {
		if got := errors.Is(err, class); got != slices.Contains(want, class) {
			t.Errorf("errors.Is(%q, %q) is %v", err, class, got)
		}
	}
	if _, got := errors.AsType[*HeldError](err); got != slices.Contains(want, ErrHeld) {
		t.Errorf("%q has a HeldError: %v", err, got)
	}
	if _, got := errors.AsType[*LostError](err); got != slices.Contains(want, ErrLost) {
		t.Errorf("%q has a LostError: %v", err, got)
	}
	if _, got := errors.AsType[*fencedstore.UnknownOutcomeError](err); got && !slices.Contains(want, fencedstore.ErrUnknownOutcome) {
		t.Errorf("%q has an UnknownOutcomeError", err)
	}
}

func TestLostLockIsNoCancellation(t *testing.T) {
	t.Parallel()
	onEachMethod(t, doMethods, func(t *testing.T, d deployment, method string) {
		t.Helper()
		err := prepareCall(t, d.locker(t, Options{}), method, nil)(t.Context(), func(ctx context.Context) error {
			d.wipe()
			<-ctx.Done()
			return errors.Join(errJob, ctx.Err())
		})
		wantClasses(t, err, ErrLost, errJob)
	})
}

func TestLossIsACancellationOnlyIfTheCallerHasCanceled(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		l := d.locker(t, Options{})
		loseLock := func(ctx context.Context, then func()) error {
			return l.Do(ctx, "r", nil, func(ctx context.Context, _ fencedstore.Fence) error {
				d.wipe()
				<-ctx.Done()
				then()
				return ctx.Err()
			})
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		wantClasses(t, loseLock(ctx, cancel), ErrLost, context.Canceled)
		wantClasses(t, loseLock(expiringIn(t, time.Minute), func() { pass(time.Hour) }), ErrLost)
		wantClasses(t, l.Do(t.Context(), "r", nil, func(context.Context, fencedstore.Fence) error { return context.Canceled }), context.Canceled)
	})
}

func TestLossOfAnOuterLockIsNoCancellation(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		l := d.locker(t, Options{})
		err := l.Do(t.Context(), "outer", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			d.each(func(m *backendtest.Memory) { m.Steal("outer") })
			return l.Do(ctx, "inner", nil, workFor(time.Hour))
		})
		wantClasses(t, err, ErrLost)
	})
}

// silentStore answers no claim.
type silentStore struct{}

func (silentStore) Claim(ctx context.Context, f fencedstore.Fence) error {
	<-ctx.Done()
	return &fencedstore.UnknownOutcomeError{Op: "claim", Fence: f, Err: ctx.Err()}
}

func mustNotRun(t *testing.T) func(context.Context) error {
	t.Helper()
	return func(context.Context) error {
		t.Error("the function has run")
		return nil
	}
}

func TestLossDuringTheClaimIsNoCancellation(t *testing.T) {
	t.Parallel()
	onEachMethod(t, doMethods, func(t *testing.T, d deployment, method string) {
		t.Helper()
		call := prepareCall(t, d.locker(t, Options{}), method, &AcquireOptions{Stores: []fencedstore.Claimer{silentStore{}}})
		time.AfterFunc(time.Second, d.wipe)
		wantClasses(t, call(t.Context(), mustNotRun(t)), ErrLost)
	})
}

func TestLeaderThatEndsWithItsLockIsNotCanceled(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		l := d.locker(t, Options{})
		err := l.Elect(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
			return errors.Join(loseWrite(ctx, f), ctx.Err())
		})
		wantClasses(t, err, fencedstore.ErrUnknownOutcome)

		time.AfterFunc(time.Minute, func() { _ = l.Close() })
		wantClasses(t, l.Elect(t.Context(), "r", nil, workFor(time.Hour)), ErrLost, ErrClosed)
	})
}

func TestOnlyATryHidesABusyInnerLock(t *testing.T) {
	t.Parallel()
	onEachMethod(t, allMethods, func(t *testing.T, d deployment, method string) {
		t.Helper()
		mustAcquire(t, d.locker(t, Options{}), "inner")
		l := d.locker(t, Options{})
		err := prepareCall(t, l, method, nil)(t.Context(), func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			return l.Do(ctx, "inner", nil, noWork)
		})
		if strings.HasPrefix(method, "Try") {
			wantClasses(t, err, context.DeadlineExceeded)
		} else {
			wantClasses(t, err, context.DeadlineExceeded, ErrHeld)
		}
		if err == nil || !strings.Contains(err.Error(), `"inner" is held`) {
			t.Errorf("got %v, want a text that names the inner lock", err)
		}
	})
}

func TestTryHidesBothABusyInnerLockAndACancellation(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		mustAcquire(t, d.locker(t, Options{}), "inner")
		l := d.locker(t, Options{})
		err := l.TryDo(t.Context(), "r", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			d.each(func(m *backendtest.Memory) { m.Steal("r") })
			return l.Do(ctx, "inner", nil, noWork)
		})
		wantClasses(t, err, ErrLost)
	})
}

func TestInterruptedClaimIsNoUnknownOutcome(t *testing.T) {
	t.Parallel()
	onEachMethod(t, allMethods, func(t *testing.T, d deployment, method string) {
		t.Helper()
		call := prepareCall(t, d.locker(t, Options{}), method, &AcquireOptions{Stores: []fencedstore.Claimer{silentStore{}}})
		wantClasses(t, call(expiringIn(t, time.Second), mustNotRun(t)), context.DeadlineExceeded)
	})
}

func TestInterruptedAcquireIsNoUnknownOutcome(t *testing.T) {
	t.Parallel()
	onEachMethod(t, allMethods, func(t *testing.T, d deployment, method string) {
		t.Helper()
		call := prepareCall(t, d.locker(t, Options{}), method, nil)
		d.fault(hang)
		defer d.fault(nil)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)
		wantClasses(t, call(ctx, mustNotRun(t)), context.Canceled)
	})
}

// The runbook's reader would take "outcome unknown" for a write that may have been committed.
func TestCallWithoutAnAnswerSaysThatItsFunctionWasNotCalled(t *testing.T) {
	t.Parallel()
	onEachMethod(t, allMethods, func(t *testing.T, d deployment, method string) {
		t.Helper()
		call := prepareCall(t, d.locker(t, Options{}), method, &AcquireOptions{Stores: []fencedstore.Claimer{silentStore{}}})
		wantNotCalled(t, call(expiringIn(t, time.Second), mustNotRun(t)))
	})
}

func TestTryDoWithoutAReplyFromRedisSaysThatItsFunctionWasNotCalled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(1))
		call := prepareCall(t, d.locker(t, Options{}), "TryDo", nil)
		d.fault(hang)
		defer d.fault(nil)
		wantNotCalled(t, call(expiringIn(t, time.Second), mustNotRun(t)))
	})
}

func wantNotCalled(t *testing.T, err error) {
	t.Helper()
	text := fmt.Sprint(err)
	if !strings.Contains(text, "the function was not called, so nothing was committed") || strings.Contains(text, "unknown") {
		t.Errorf("got %q, want a text that says that nothing was committed, and calls nothing unknown", text)
	}
}

func TestElectThatEndsBetweenCampaignsHasNoUnknownOutcome(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		broken := claimFunc(func(f fencedstore.Fence) error { return &fencedstore.UnknownOutcomeError{Op: "claim", Fence: f} })
		hooks := &Hooks{AcquireFailed: func(context.Context, string, error) { cancel() }}
		l := d.locker(t, Options{Stores: []fencedstore.Claimer{broken}, Hooks: hooks})
		wantClasses(t, prepareCall(t, l, "Elect", nil)(ctx, mustNotRun(t)), context.Canceled)
	})
}
