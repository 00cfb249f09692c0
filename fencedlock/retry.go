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
	// minAttemptTimeout is the time for the first attempt if the context leaves less.
	minAttemptTimeout = 50 * time.Millisecond
	// maxHealthySilence is how long a healthy Redis on a busy machine may leave a waiter without a reply.
	maxHealthySilence = 250 * time.Millisecond
	// reportOutageEvery is how often a waiter reports that Redis is still unavailable.
	reportOutageEvery = 15 * time.Second
	// maxRefusedLogin is how long a waiter takes a refused login for a rotation of passwords.
	maxRefusedLogin = 10 * time.Second
)

// waitMode is what an acquire does when the resource is held or Redis is unavailable.
type waitMode uint8

const (
	noWait waitMode = iota
	waitForLock
	// waitForElection returns during an outage, so that Elect reports it and tries again.
	waitForElection
	// waitForSlot is waitForLock for a slot's queue. The end of its context stops no request: one that
	// is cut short may overtake its own clean-up, and block the slot for up to a second.
	waitForSlot
)

// retryUntilAnswered is the retry loop of the requests that acquire or pass a lock.
//
// attempt gets the number of failures so far, and stops at its first. With an error it returns the member at
// fault. A transient error of the backend is reported to that member's hooks and to the waiters
// behind w, which may be nil, and attempt is called again after a pause. Any other result is
// returned, with the error in its public form.
//
// The loop gives up when ctx ends, when the Locker or the client is closed, and after
// Options.MaxOutage or else maxRefusedLogin. A call that does not wait through outages gives up
// after maxAttempts.
// The loop releases nothing: the members' footprints say what the requests may have left.
func (l *Locker) retryUntilAnswered(ctx context.Context, w *waitqueue.Waiter, attempt func(failures int) (*member, error)) (*member, error) {
	run := retryState{began: l.now().Mono}
	for {
		failed, err := attempt(run.failures)
		if err == nil {
			return failed, nil
		}
		if !backend.IsTransient(err) {
			return failed, failed.publicError(err)
		}
		if err := failed.backOff(ctx, w, &run, err); err != nil {
			return failed, err
		}
	}
}

// retryState counts the consecutive transient failures of one request.
type retryState struct {
	began, reportAt time.Duration
	failures        int
	clientClosed    int           // the latest failures with a closed client
	refusing        bool          // the latest failure was a refused login
	refusedAt       time.Duration // the first of those in a row
}

// refusedFor notes a failure, and returns for how long Redis has only refused the login.
func (r *retryState) refusedFor(err error, now time.Duration) time.Duration {
	refused := isLoginRefused(err)
	if !refused || !r.refusing {
		r.refusedAt = now
	}
	r.refusing = refused
	return now - r.refusedAt
}

// backOff sleeps after a transient failure, or returns the error that ends the acquire.
func (m *member) backOff(ctx context.Context, w *waitqueue.Waiter, run *retryState, failure error) error {
	l := m.locker
	err := m.publicError(failure)
	run.failures++
	if run.failures == 1 && m.isWaitCutShort(ctx, w, run.began, failure) {
		return l.sleep(ctx, maxHealthySilence) // until ctx ends
	}
	if run.failures == 1 && ctx.Err() != nil {
		return err // cut short, which is no sign of an outage
	}
	m.events().requestFailed(err)
	m.lastHeld = nil
	run.clientClosed++
	if !backend.ClientClosed(failure) {
		run.clientClosed = 0
	}
	now := l.now().Mono
	elapsed := now - run.began
	refused := run.refusedFor(err, now)
	closed := run.clientClosed >= maxAttempts
	tooLong := l.opts.MaxOutage > 0 && elapsed >= l.opts.MaxOutage
	lockedOut := l.opts.MaxOutage == 0 && refused >= maxRefusedLogin
	switch {
	case closed, tooLong, lockedOut:
		if closed {
			err = m.joinErrors(err, clientClosedError{})
		} else if lockedOut {
			err = m.lockedOutError(failure)
		}
		if w != nil {
			w.DismissAll(err)
		}
		return err
	case !l.retriesExhausted(run.failures, elapsed):
	case !m.waitsThroughOutage(elapsed):
		return err
	case elapsed >= run.reportAt:
		run.reportAt = elapsed + reportOutageEvery
		m.events().log(slog.LevelWarn, "Redis is unavailable, still waiting", 0, slog.Duration("for", elapsed), slog.Any("err", err))
	}
	if w != nil {
		w.ReportOutage(err)
	}
	if stopped := l.sleep(ctx, retry.Backoff(run.failures)); stopped != nil {
		return m.joinErrors(stopped, err)
	}
	return nil
}

// isWaitCutShort reports whether a request for a held resource has failed only because ctx left it
// too little time. A socket or a quorum gives up a little before the deadline.
func (m *member) isWaitCutShort(ctx context.Context, w *waitqueue.Waiter, sentAt time.Duration, failure error) bool {
	took := m.locker.now().Mono - sentAt
	silence := took
	if w != nil {
		silence = w.ReportSilence(sentAt)
	}
	behindHolder := m.mode != noWait && m.lastHeld != nil
	if !behindHolder || backend.Replied(failure) || silence >= maxHealthySilence {
		return false
	}
	end, hasDeadline := ctx.Deadline()
	aboutToEnd := hasDeadline && time.Until(end) <= took/4
	return aboutToEnd || ctx.Err() != nil
}

// lockedOutError is the ErrConfig for a login that Redis keeps refusing.
func (m *member) lockedOutError(failure error) error {
	resource := m.lock.fence.Resource
	need := "Redis must accept the login, it has refused it for " + maxRefusedLogin.String()
	return &ConfigError{Op: m.op, Resource: resource, Need: need, Err: publicCause(m.op, resource, failure)}
}

func (m *member) waitsThroughOutage(elapsed time.Duration) bool {
	switch {
	case m.lock.Err() != nil: // lost while its fence was being replaced
		return false
	case m.mode == waitForElection:
		return m.contended && elapsed < reportOutageEvery
	}
	return m.mode != noWait && m.locker.everAnswered.Load()
}

// clientClosedError is an ErrClosed.
type clientClosedError struct{}

func (clientClosedError) Error() string { return "the Redis client was closed" }

// Is makes errors.Is(e, ErrClosed) true.
func (clientClosedError) Is(target error) bool { return target == ErrClosed }

// retriesExhausted reports whether a call that does not wait should stop. It gets two attempts even
// if they are slow, because a new client may spend the first on finding its server.
func (l *Locker) retriesExhausted(attempts int, elapsed time.Duration) bool {
	slow := attempts >= 2 && elapsed >= l.backend.Timeouts().Request()
	return attempts >= maxAttempts || slow
}

// attemptContext bounds one attempt. A very short wait means one attempt, not none.
func (m *member) attemptContext(ctx context.Context, first bool) context.Context {
	if m.mode == waitForSlot {
		return deadline.Detach(ctx, m.locker.backend.Timeouts().Request())
	}
	if end, ok := ctx.Deadline(); ok && first && time.Until(end) < minAttemptTimeout {
		return deadline.Detach(ctx, minAttemptTimeout)
	}
	return m.locker.requestContext(ctx)
}

func (l *Locker) requestContext(ctx context.Context) context.Context {
	return deadline.Within(ctx, l.backend.Timeouts().Request())
}

// sleep waits for d, or returns the error of ctx or ErrClosed.
func (l *Locker) sleep(ctx context.Context, d time.Duration) error {
	if retry.Sleep(d, ctx.Done(), l.tasks.Done()) {
		return nil
	}
	return interruptionError(ctx)
}

// withRetries calls send up to maxAttempts times while it fails transiently. It is for requests
// of operators, which no hook sees.
func (l *Locker) withRetries(ctx context.Context, op, resource string, send func(ctx context.Context) error) error {
	began := l.now().Mono
	for attempt := 1; ; attempt++ {
		failure := send(l.requestContext(ctx))
		err := publicError(op, resource, failure)
		exhausted := l.retriesExhausted(attempt, l.now().Mono-began) && ctx.Err() == nil
		if !backend.IsTransient(failure) || exhausted {
			return err
		}
		if stopped := l.sleep(ctx, retry.Backoff(attempt)); stopped != nil {
			return joinErrors(op, resource, stopped, err)
		}
	}
}
