package fencedlock

import (
	"cmp"
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
)

const (
	// maxAttempts is how often a request is sent while Redis is unavailable.
	maxAttempts = 4
	// maxOutage is how long a caller that has begun to wait keeps trying instead.
	maxOutage = 15 * time.Second
	// minAttempt is the time for the first attempt if the context leaves less.
	minAttempt = 50 * time.Millisecond
)

// Acquire waits until resource is free, takes it, and has every store claim it. ctx
// bounds the wait and nothing else: the lock outlives it. opts may be nil. Waiters are
// served in the order of arrival, unless Options.Unfair is set.
//
// If ctx ends first, the error matches ctx.Err, its [fencedstore.Cause] and, if the
// resource was held when Redis last answered, [ErrHeld] with a *[HeldError]. With a
// context that has already ended, nothing is sent; with one that is about to end, Acquire
// tries once. [ErrUnavailable] is returned after four tries within a few seconds, or, once
// Acquire has begun to wait, when Redis has not answered for some 15 seconds. If Redis may
// have granted the lock but its answer was lost, the lock is released; if that could not
// be confirmed, the error also matches [fencedstore.ErrUnknownOutcome] and the resource
// may stay locked for one TTL. Other errors: [ErrInvalidArgument], [ErrConfig],
// [ErrClosed], [ErrUnexpectedReply], [ErrNotReplicated], [ErrLost] when the lease ended
// before the stores had claimed, and the errors of the stores. With an error the lock is
// nil and nothing is held. If ctx itself holds resource, the error is an [ErrReentrant].
func (l *Locker) Acquire(ctx context.Context, resource string, opts *AcquireOptions) (*Lock, error) {
	return l.acquire(ctx, resource, opts, true)
}

// TryAcquire is Acquire without the wait: when somebody holds the resource it
// returns a *[HeldError] at once. It does not overtake: if the resource is free
// but others are waiting for it, the first of them gets it.
func (l *Locker) TryAcquire(ctx context.Context, resource string, opts *AcquireOptions) (*Lock, error) {
	return l.acquire(ctx, resource, opts, false)
}

func (l *Locker) acquire(ctx context.Context, resource string, opts *AcquireOptions, wait bool) (*Lock, error) {
	a, err := l.newAcquisition(ctx, resource, opts)
	if err == nil && wait {
		err = l.checkReentry(ctx, resource)
	}
	if err != nil {
		return nil, err
	}
	defer a.releaseOnPanic()
	began := l.now().Mono

	if wait {
		err = a.wait(ctx)
	} else {
		err = a.try(ctx)
	}
	if err == nil {
		err = a.claim(ctx)
	}
	if err == nil {
		_, err = l.leases.Hold(a.lock.lease)
	}
	if err != nil {
		err = a.abort(ctx, err)
		a.lock.events().acquireFailed(err)
		return nil, err
	}
	a.lock.events().acquired(Acquisition{Waited: l.now().Mono - began, Attempts: a.attempts})
	a.finished = true
	return a.lock, nil
}

// try asks for the lock once, and starts its lease or returns a *HeldError.
func (a *acquisition) try(ctx context.Context) error {
	reply, err := a.send(ctx, nil)
	switch {
	case err != nil:
		return err
	case reply.Status != backend.Granted:
		a.setHeld(reply.Current)
		return a.lastHeld
	}
	return a.start(reply.Grant, lease.Validity{Start: reply.SentAt, TTL: a.req.TTL})
}

// wait returns when the lease has started.
func (a *acquisition) wait(ctx context.Context) error {
	l := a.locker
	for l.opts.Unfair {
		if err := a.try(ctx); !a.isHeld(err) {
			return err
		}
		if err := l.sleep(ctx, waitqueue.UnfairPollInterval(a.lastHeld.TTL)); err != nil {
			return err
		}
	}
	if !l.waiters.Active(a.req.Keys.Lock) { // a free resource needs no subscription
		if err := a.try(ctx); !a.isHeld(err) {
			return err
		}
	}

	w := l.waiters.Join(a.lock.lease, a.unanswered == 0)
	defer w.Leave()
	switch outcome, outage := w.AwaitTurn(ctx, a.setHeld); {
	case outcome == waitqueue.Head:
		return a.waitInRedis(ctx, w)
	case outcome == waitqueue.Inherited:
		a.req.Owner, a.lock.fence.ID = a.lock.lease.Ref().Owner, a.lock.lease.Grant().FenceID
		a.maybeGranted = true
		return nil
	case outage == nil:
		return interruption(ctx)
	case outcome == waitqueue.Dismissed:
		a.lastHeld = nil
		return outage
	default:
		a.lastHeld = nil
		return a.join(interruption(ctx), outage)
	}
}

// waitInRedis holds the process's place in the Redis queue until the lock is granted.
func (a *acquisition) waitInRedis(ctx context.Context, w *waitqueue.Waiter) error {
	w.Subscribe(ctx)
	var announced backend.Grant // by a wake-up
	for {
		a.req.Entry = a.req.Entry.Update(w.Waker(), a.req.TTL)
		reply, err := a.send(ctx, w)
		if err != nil {
			return err
		}
		if reply.Status == backend.Granted {
			if reply.Grant.FenceID == announced.FenceID {
				reply.Grant = announced // only the wake-up names the reserved fences
			}
			return a.start(reply.Grant, lease.Validity{Start: reply.SentAt, TTL: a.req.TTL})
		}
		a.setHeld(reply.Current)
		grant, ok := w.AwaitWakeUp(ctx, reply)
		if !ok {
			return interruption(ctx)
		}
		if grant.FenceID <= reply.Current.FenceID {
			continue // a poll, or an old wake-up
		}
		announced = grant
		// The grant came after the last request, so its short lease counts from there. If
		// that is too little, the next request extends it.
		first := lease.Validity{Start: reply.SentAt, TTL: min(a.req.TTL, backend.FirstLease)}
		needsTime := len(a.lock.stores) > 0 || redisnode.Durability(a.locker.opts.Durability).Enabled()
		if now := a.locker.now(); !needsTime && !first.ClockJumped(now) && first.Remaining(now) >= first.TTL/2 {
			return a.start(grant, first)
		}
	}
}

// send repeats the request until Redis answers. If w is not nil, the waiters behind it learn
// of an outage.
func (a *acquisition) send(ctx context.Context, w *waitqueue.Waiter) (backend.AcquireReply, error) {
	l := a.locker
	began := l.now().Mono
	for attempt := 1; ; attempt++ {
		sent := l.now()
		a.attempts++
		a.req.Proposal = sent.Proposal()
		reply, failure := l.backend.Acquire(attemptContext(ctx, attempt), a.req)
		reply.SentAt = cmp.Or(reply.SentAt, sent)
		a.maybeGranted = a.maybeGranted || reply.Status == backend.Granted || backend.MaybeApplied(failure)
		err := publicError("acquire", a.lock.fence.Resource, failure)
		if !backend.IsTransient(failure) {
			return reply, err
		}
		if backend.MaybeApplied(failure) {
			a.unanswered++
		}
		if ctx.Err() != nil && attempt == 1 {
			return reply, err // cut short, which is no sign of an outage
		}
		a.lastHeld = nil
		if a.contended && l.now().Mono-began >= maxOutage || !a.contended && attempt >= maxAttempts {
			if w != nil && ctx.Err() == nil {
				w.DismissAll(err)
			}
			return reply, err
		}
		if w != nil {
			w.ReportOutage(err)
		}
		if stopped := l.sleep(ctx, retry.Backoff(attempt)); stopped != nil {
			return reply, a.join(stopped, err)
		}
	}
}

// attemptContext bounds one attempt. A very short wait means one attempt, not none.
func attemptContext(ctx context.Context, attempt int) context.Context {
	if end, ok := ctx.Deadline(); ok && attempt == 1 && time.Until(end) < minAttempt {
		return deadline.Detach(ctx, minAttempt)
	}
	return deadline.Within(ctx, backend.Timeout)
}
