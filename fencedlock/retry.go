package fencedlock

import (
	"context"
	"log/slog"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
)

const (
	// maxAttempts is how often a call that does not wait sends a request.
	maxAttempts = 4
	// minAttempt is the time for the first attempt if the context leaves less.
	minAttempt = 50 * time.Millisecond
	// reportOutageEvery is how often a waiter reports that Redis is still unavailable.
	reportOutageEvery = 15 * time.Second
)

// waitMode is what an acquire does when the resource is held or Redis is unavailable.
type waitMode uint8

const (
	noWait waitMode = iota
	waitForLock
	// waitForElection returns during an outage, so that Elect reports it and tries again.
	waitForElection
)

// clientClosedError is an ErrClosed.
type clientClosedError struct{}

func (clientClosedError) Error() string { return "the Redis client was closed" }

// Is makes errors.Is(e, ErrClosed) true.
func (clientClosedError) Is(target error) bool { return target == ErrClosed }

// failureRun counts the consecutive transient failures of one request.
type failureRun struct {
	began, reportAt time.Duration
	failures        int
	clientClosed    int // the latest failures with a closed client
}

// exhausted reports whether a call that does not wait should stop. It gets two attempts even
// if they are slow, because a new client may spend the first on finding its server.
func (l *Locker) exhausted(attempts int, elapsed time.Duration) bool {
	return attempts >= maxAttempts || attempts >= 2 && elapsed >= l.backend.Timeouts().Request()
}

// backOff sleeps after a transient failure, or returns the error that ends the acquire. If w
// is not nil, the waiters behind it learn of the outage.
func (a *acquisition) backOff(ctx context.Context, w *waitqueue.Waiter, run *failureRun, failure error) error {
	l, err := a.locker, publicError(a.op, a.lock.fence.Resource, failure)
	if run.failures++; run.failures == 1 && ctx.Err() != nil {
		return err // cut short, which is no sign of an outage
	}
	a.lock.events().requestFailed(err)
	if run.clientClosed++; !backend.ClientClosed(failure) {
		run.clientClosed = 0
	}
	a.lastHeld = nil
	elapsed := l.now().Mono - run.began
	switch closed := run.clientClosed >= maxAttempts; {
	case closed, l.opts.MaxOutage > 0 && elapsed >= l.opts.MaxOutage:
		if closed {
			err = a.join(err, clientClosedError{})
		}
		if w != nil {
			w.DismissAll(err)
		}
		return err
	case !l.exhausted(run.failures, elapsed):
	case !a.waitsThroughOutage(elapsed):
		return err
	case elapsed >= run.reportAt:
		run.reportAt = elapsed + reportOutageEvery
		a.lock.events().log(slog.LevelWarn, "Redis is unavailable, still waiting", 0, slog.Duration("for", elapsed), slog.Any("err", err))
	}
	if w != nil {
		w.ReportOutage(err)
	}
	if stopped := l.sleep(ctx, retry.Backoff(run.failures)); stopped != nil {
		return a.join(stopped, err)
	}
	return nil
}

func (a *acquisition) waitsThroughOutage(elapsed time.Duration) bool {
	switch {
	case a.lock.Err() != nil: // lost while its fence was being replaced
		return false
	case a.mode == waitForElection:
		return a.contended && elapsed < reportOutageEvery
	}
	return a.mode == waitForLock && a.locker.served.Load()
}

// attemptContext bounds one attempt. A very short wait means one attempt, not none.
func (l *Locker) attemptContext(ctx context.Context, first bool) context.Context {
	if _, ok := ctx.(finishRequests); ok {
		return deadline.Detach(ctx, l.backend.Timeouts().Request())
	}
	if end, ok := ctx.Deadline(); ok && first && time.Until(end) < minAttempt {
		return deadline.Detach(ctx, minAttempt)
	}
	return l.requestContext(ctx)
}

func (l *Locker) requestContext(ctx context.Context) context.Context {
	return deadline.Within(ctx, l.backend.Timeouts().Request())
}

// sleep waits for d, or returns the error of ctx or ErrClosed.
func (l *Locker) sleep(ctx context.Context, d time.Duration) error {
	if retry.Sleep(d, ctx.Done(), l.tasks.Done()) {
		return nil
	}
	return interruption(ctx)
}

// withRetries calls send up to maxAttempts times while it fails transiently.
func (l *Locker) withRetries(ctx context.Context, op, resource string, send func(ctx context.Context) error) error {
	began := l.now().Mono
	for attempt := 1; ; attempt++ {
		failure := send(l.requestContext(ctx))
		err := publicError(op, resource, failure)
		if !backend.IsTransient(failure) || l.exhausted(attempt, l.now().Mono-began) && ctx.Err() == nil {
			return err
		}
		if stopped := l.sleep(ctx, retry.Backoff(attempt)); stopped != nil {
			return joinErrors(op, resource, stopped, err)
		}
	}
}
