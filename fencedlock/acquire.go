package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

const (
	// acquireTries is how often a request is sent at most if Redis cannot answer.
	acquireTries = 4
	// waitPatience is for how long one that has begun to wait goes on asking a Redis that
	// cannot answer: a restart or a failover takes less.
	waitPatience = 15 * time.Second
	// minTry is what a try gets when the context leaves less: a short wait
	// means one try, not none.
	minTry = 50 * time.Millisecond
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

// The way of an acquire: prepare checks and sends nothing. take first obtains the lock:
// obtainWaiting joins the line of this process (line.go), and the first in it asks Redis
// (obtain) until granted starts the lease. Then secure has the stores claim; one that knows
// a newer fence leads to refence, and to obtain again. Every failure ends in giveUp, which
// gives back what Redis may have granted (orphan.go).
func (l *Locker) acquire(ctx context.Context, resource string, opts *AcquireOptions, wait bool) (*Lock, error) {
	k, err := l.prepare(ctx, resource, opts)
	if err != nil {
		return nil, err
	}
	if wait {
		if err := l.checkReentry(ctx, k); err != nil {
			return nil, err
		}
	}
	settled := false
	defer l.unlessSettled(k, &settled)
	began := l.now()
	if err := l.take(ctx, k, wait); err != nil {
		settled = true
		k.tellAcquireFailed(err)
		return nil, err
	}
	k.tellAcquired(Acquisition{Waited: l.now().mono - began.mono, Attempts: k.attempts})
	settled = true
	return k, nil
}

// unlessSettled is deferred by who gets k a lock. If a hook or a store panics, or ends the
// goroutine, the caller may go on without a lock to release: so it is given back here.
func (l *Locker) unlessSettled(k *Lock, settled *bool) {
	if *settled {
		return
	}
	l.lines.leave(k, false)
	_ = l.discard(k.values(), k, nil)
	if errors.Is(k.err, ErrReleased) {
		k.tellReleased(l.now().mono - k.since.mono)
	}
}

// take gets the lock and has the stores claim it. With an error nothing is held.
func (l *Locker) take(ctx context.Context, k *Lock, wait bool) error {
	if err := l.obtainWaiting(ctx, k, wait); err != nil {
		return err
	}
	if err := l.secure(ctx, k); err != nil {
		return err
	}
	if l.enableHooks(k) != nil {
		return l.discard(ctx, k, k.Err())
	}
	return nil
}

// secure has the stores claim a lock that was just obtained. With an error nothing is
// held.
func (l *Locker) secure(ctx context.Context, k *Lock) (err error) {
	if len(k.terms.stores) > 0 {
		err = l.claim(ctx, k)
	}
	if err = k.stillHeld(ctx, err); err != nil {
		return l.discard(ctx, k, err)
	}
	return nil
}

// stillHeld returns the error of the claims, that of a lock lost meanwhile, or both; nil
// if there is neither. Claims that were merely cancelled by the loss do not count.
func (k *Lock) stillHeld(ctx context.Context, claimed error) error {
	_, lost := k.refresh()
	switch {
	case lost == nil || errors.Is(claimed, lost):
		return claimed
	case claimed == nil:
		return lost
	case ctx.Err() == nil && errors.Is(claimed, context.Canceled) && !errors.Is(claimed, fencedstore.ErrUnknownOutcome):
		return lost
	}
	return &abandonedError{op: "acquire", resource: k.fence.Resource, errs: []error{lost, claimed}}
}

// prepare checks everything that can be checked before anything is sent.
func (l *Locker) prepare(ctx context.Context, resource string, opts *AcquireOptions) (*Lock, error) {
	t, err := l.opts.terms(opts)
	if err != nil {
		return nil, err
	}
	if err := l.admit(ctx, opAcquire, resource); err != nil {
		return nil, err
	}
	k := &Lock{l: l, terms: t, parent: ctx}
	k.watched, k.ready = nowhere, nowhere
	names, holder := newTenure(l.opts.Prefix, resource)
	k.fence = fencedstore.Fence{Resource: resource, Holder: holder}
	k.ask = call{
		durable: &l.opts.Durability,
		op:      opAcquire, keys: names,
		holder: holder, label: t.label, ttl: t.ttl.Milliseconds(),
	}
	if l.quorum != nil {
		if err := l.quorum.accepts(&t); err != nil {
			return nil, err
		}
		k.ask.ballot = newBallot(len(l.quorum.nodes))
	}
	return k, nil
}

// admit refuses bad arguments, a closed Locker and a context that has ended.
func (l *Locker) admit(ctx context.Context, o op, resource string) error {
	if err := checkContext(ctx); err != nil {
		return err
	}
	if err := checkName(resource); err != nil {
		return err
	}
	if l.isClosed() {
		return ErrClosed
	}
	if ctx.Err() != nil {
		return &abandonedError{op: o.String(), resource: resource, errs: []error{ended(ctx)}}
	}
	return nil
}

func checkName(resource string) error {
	err := fencedstore.ValidateResource(resource)
	if e, ok := errors.AsType[*fencedstore.InvalidFenceError](err); ok {
		return &ArgumentError{Package: "fencedlock", Name: "resource", Reason: e.Reason, Err: e}
	}
	return err
}

// obtainNow obtains the lock for a caller who does not wait: if it is held, with its
// *HeldError.
func (l *Locker) obtainNow(ctx context.Context, k *Lock) error {
	held, err := l.obtain(ctx, k)
	if held != nil {
		l.lookAgain(k, 0)
		return held
	}
	return err
}

// obtain asks for the lock until there is an answer: granted when both results
// are nil.
func (l *Locker) obtain(ctx context.Context, k *Lock) (*HeldError, error) {
	c := &k.ask
	began := l.now().mono
	for try := 1; ; try++ {
		sent := l.now()
		k.attempts++
		c.proposal, c.sent = sent.proposal(), sent
		l.backend.do(k.tryFor(ctx, try), c)
		if c.err == nil {
			return l.answered(ctx, k, c.sent)
		}
		fault := asFault(c.err)
		if fault == nil {
			return nil, l.refused(ctx, k, c.err)
		}
		if fault.ran {
			k.ran = true
			k.unheard++
		}
		down := l.failure("acquire", k.fence.Resource, c.err)
		if ctx.Err() != nil || !k.patient(try, l.now().mono-began) {
			if try > 1 { // more than a request that ctx cut short
				k.met = nil // nobody knows who has the lock now
			}
			return nil, l.giveUp(ctx, k, down)
		}
		l.lines.failed(k, down)
		if err := sleep(ctx, l.stop, backoff(try)); err != nil {
			k.met = nil
			return nil, l.giveUp(ctx, k, err, down)
		}
	}
}

// patient reports whether to ask again after so many tries without an answer.
func (k *Lock) patient(tries int, took time.Duration) bool {
	if k.met != nil {
		return took < waitPatience
	}
	return tries < acquireTries
}

// tryFor returns a context for one try, bounded by ctx; the first gets at least minTry.
func (k *Lock) tryFor(ctx context.Context, try int) *callContext {
	c := &k.first
	if k.attempts > 1 {
		c = new(callContext)
	}
	c.bound(ctx, callTimeout)
	if try == 1 && time.Until(c.at) < minTry {
		c.detach(ctx, minTry)
	}
	return c
}

func (l *Locker) answered(ctx context.Context, k *Lock, sent instant) (*HeldError, error) {
	a := &k.ask.answer
	if a.verdict == granted {
		if err := l.opts.Durability.shortfall(k.fence.Resource, a.copies); err != nil {
			k.ran = true
			return nil, l.giveUp(ctx, k, err)
		}
		return nil, l.granted(ctx, k, lease{start: sent, ttl: k.terms.ttl})
	}
	k.asked = sent
	held := &HeldError{Resource: k.fence.Resource, Label: a.label, TTL: a.ttl, FenceID: a.fence, Kept: a.kept}
	if k.met == nil {
		k.tellContended(held)
	}
	return held, nil
}

// granted starts a lease of the fence in k.ask.
func (l *Locker) granted(ctx context.Context, k *Lock, e lease) error {
	s := &l.scheduler
	s.Lock()
	if s.closed {
		s.Unlock()
		k.ran = true
		return l.giveUp(ctx, k, ErrClosed)
	}
	defer s.Unlock()
	if k.err != nil {
		return k.err // lost while its fence was being replaced
	}
	now := s.now()
	k.fence.ID = k.ask.answer.fence
	k.value = ""
	if k.since == (instant{}) {
		k.since = now
	}
	k.spare = k.ask.answer.spare
	if k.told == k.fence.ID {
		k.spare = k.toldMore // a repeated request is answered without spare fences
	}
	k.ask.waits, k.paused = false, false
	k.begin(e, now)
	return nil
}

// refused handles an answer that asking again would not change.
func (l *Locker) refused(ctx context.Context, k *Lock, err error) error {
	k.ran = k.ran || k.ask.wrote || errors.Is(err, ErrUnexpectedReply)
	return l.giveUp(ctx, k, l.failure("acquire", k.fence.Resource, err))
}

// giveUp makes the error of an acquire that ends without a lock, after giving
// back what it may have taken.
func (l *Locker) giveUp(ctx context.Context, k *Lock, errs ...error) error {
	if ctx.Err() != nil && !tellsEnd(ctx, errs[0]) {
		errs = append([]error{ended(ctx)}, errs...)
	}
	if ctx.Err() != nil && k.met != nil {
		errs = append(errs, k.met)
	}
	if k.ask.waits && !k.ran {
		l.leaveQueue(k)
	}
	if k.ran && !l.abandon(k) {
		errs = append(errs, fmt.Errorf("it may be locked for %v now: %w", k.terms.ttl, fencedstore.ErrUnknownOutcome))
	}
	if len(errs) == 1 {
		return errs[0]
	}
	return &abandonedError{op: "acquire", resource: k.fence.Resource, errs: errs}
}

// discard gives back a lock that was granted and is of no use.
func (l *Locker) discard(ctx context.Context, k *Lock, err error) error {
	s := &l.scheduler
	s.Lock()
	if k.err == nil {
		k.end(ErrReleased)
	}
	s.Unlock()
	k.ran = true
	defer l.lines.freed(k)
	return l.giveUp(ctx, k, err)
}

// failure turns an error of a backend into the one that callers get.
func (l *Locker) failure(op, resource string, err error) error {
	var fault *faultError
	var config *ConfigError
	var reply *ReplyError
	switch {
	case errors.As(err, &fault):
		return &UnavailableError{Op: op, Resource: resource, Err: fault.err}
	case errors.As(err, &config):
		config.Op, config.Resource = op, resource
	case errors.As(err, &reply):
		reply.Op, reply.Resource = op, resource
	}
	return err
}
