package fencedlock

import (
	"cmp"
	"context"
	"errors"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
)

// Acquire waits until resource is free, takes it, and has every store claim it. ctx
// bounds the wait and nothing else: the lock outlives it. opts may be nil. Waiters are
// served in the order of arrival, unless Options.Unfair is set. A lock with less than half
// of its TTL left is renewed before Acquire returns it.
//
// If ctx ends first, the error matches ctx.Err, its [fencedstore.Cause] and, if the
// resource was held when Redis last answered, [ErrHeld] with a *[HeldError]. With a
// context that has already ended, nothing is sent; with one that is about to end, Acquire
// tries once.
//
// Acquire also waits while Redis is unavailable, and logs that. It returns [ErrUnavailable]
// after Options.MaxOutage, or after up to four tries if Redis has never answered an acquire
// of this Locker. If Redis may
// have granted the lock but its answer was lost, the lock is released; if that could not
// be confirmed, the error also matches [fencedstore.ErrUnknownOutcome] and the resource
// may stay locked for one TTL. Other errors: [ErrInvalidArgument], [ErrConfig],
// [ErrClosed], [ErrUnexpectedReply], [ErrNotReplicated], [ErrLost] when the lease ended
// before the stores had claimed, and the errors of the stores. With an error the lock is
// nil and nothing is held. If ctx itself holds resource, the error is an [ErrReentrant].
func (l *Locker) Acquire(ctx context.Context, resource string, opts *AcquireOptions) (*Lock, error) {
	return l.acquire(ctx, resource, opts, waitForLock)
}

// TryAcquire is Acquire without the wait: when somebody holds the resource it
// returns a *[HeldError] at once. It does not overtake: if the resource is free
// but others are waiting for it, the first of them gets it. In an outage it returns
// [ErrUnavailable] after up to four tries.
func (l *Locker) TryAcquire(ctx context.Context, resource string, opts *AcquireOptions) (*Lock, error) {
	return l.acquire(ctx, resource, opts, noWait)
}

func (l *Locker) acquire(ctx context.Context, resource string, opts *AcquireOptions, mode waitMode) (*Lock, error) {
	a, err := l.newAcquisition(ctx, resource, opts, mode)
	if err == nil && mode != noWait {
		err = l.checkReentry(ctx, resource)
	}
	if err != nil {
		return nil, err
	}
	a.lock.events().acquiring()
	defer a.releaseOnPanic()
	began := l.now().Mono

	err = a.take(ctx)
	if err == nil {
		err = a.claim(ctx)
	}
	if err == nil {
		err = a.topUp(ctx)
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

// take gets the lock from Redis or from a local holder, and then its legacy key.
func (a *acquisition) take(ctx context.Context) (err error) {
	if a.mode == noWait {
		err = a.try(ctx)
	} else {
		err = a.wait(ctx)
	}
	if err != nil || a.locker.legacy == nil {
		return err
	}
	return a.takeLegacy(ctx)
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
	return a.start(reply)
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
		a.takePlace(w)
		err := a.waitInRedis(ctx, w)
		if err != nil && ctx.Err() != nil {
			a.passPlace(w)
		}
		return err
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

// waitInRedis holds the process's place in the Redis queue until the lock is granted. A
// wake-up only prompts the next request, which extends the short first lease to the TTL.
func (a *acquisition) waitInRedis(ctx context.Context, w *waitqueue.Waiter) error {
	w.Subscribe(ctx)
	var announced backend.Grant // by a wake-up
	for {
		a.req.Entry = a.req.Entry.Update(w.Waker(), a.req.TTL)
		reply, err := a.send(ctx, w)
		switch {
		case err != nil:
			return err
		case reply.Status != backend.Granted:
			a.setHeld(reply.Current)
			var ok bool
			if announced, ok = w.AwaitWakeUp(ctx, reply); !ok {
				return interruption(ctx)
			}
		case a.req.Label != a.lock.label: // of an inherited place; a new fence rewrites it
			a.req.Label, a.req.MinFence = a.lock.label, reply.Grant.FenceID+1
			a.lock.lease.SetOwner(a.req.Owner)
		default:
			if reply.Grant.FenceID == announced.FenceID {
				reply.Grant = announced // only the wake-up names the reserved fences
			}
			return a.start(reply)
		}
	}
}

// send repeats the request until Redis answers, or backOff gives up.
func (a *acquisition) send(ctx context.Context, w *waitqueue.Waiter) (backend.AcquireReply, error) {
	l := a.locker
	sent := l.now()
	for run := (failureRun{began: sent.Mono}); ; sent = l.now() {
		a.attempts++
		a.req.Proposal = sent.Proposal()
		result := l.backend.Acquire(l.attemptContext(ctx, run.failures == 0), []backend.AcquireRequest{a.req})[0]
		reply, failure := result.Reply, result.Err
		reply.SentAt = cmp.Or(reply.SentAt, sent)
		a.maybeGranted = a.maybeGranted || reply.Status == backend.Granted || backend.MaybeApplied(failure)
		if !backend.IsTransient(failure) {
			l.served.Store(true)
			return reply, publicError("acquire", a.lock.fence.Resource, failure)
		}
		if backend.MaybeApplied(failure) {
			a.unanswered++
		}
		if err := a.backOff(ctx, w, &run, failure); err != nil {
			return reply, err
		}
	}
}

// topUp renews a lease that slow replies or claims have shortened. It retries until the lease
// or ctx ends.
func (a *acquisition) topUp(ctx context.Context) error {
	for attempt := 1; a.lock.lease.IsShort(); attempt++ {
		err := a.lock.Renew(ctx)
		if !errors.Is(err, ErrUnavailable) {
			return err
		}
		if stopped := a.locker.sleep(ctx, retry.Backoff(attempt)); stopped != nil {
			return a.join(stopped, err)
		}
	}
	return nil
}
