package fencedlock

import (
	"cmp"
	"context"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
)

// tryAll asks once for the locks that batch lacks, and then for their legacy keys. It returns
// a member that did not get both, or nil. The error is nil if the resource is held, the backend's
// if a retry may help, and otherwise public.
func (l *Locker) tryAll(ctx context.Context, batch []*acquisition, first bool) (*acquisition, error) {
	pending := filter(batch, func(a *acquisition) bool { return !a.granted })
	l.request(l.attemptContext(ctx, first), pending)
	for _, a := range pending {
		if a.failure == nil {
			a.failure = a.accept()
		}
	}
	if failed, err := firstFailure(pending); failed != nil || l.legacy == nil {
		return failed, err
	}
	l.requestLegacy(l.attemptContext(ctx, first), batch)
	return firstFailure(batch)
}

// firstFailure picks the result of tryAll: a lasting error, or else a refusal, or else an outage.
func firstFailure(batch []*acquisition) (*acquisition, error) {
	var held, unavailable *acquisition
	for _, a := range batch {
		switch {
		case a.failure == nil:
		case a.isHeld(a.failure):
			held = cmp.Or(held, a)
		case backend.IsTransient(a.failure):
			unavailable = cmp.Or(unavailable, a)
		default:
			return a, publicError("acquire", a.lock.fence.Resource, a.failure)
		}
	}
	if held != nil || unavailable == nil {
		return held, nil
	}
	return unavailable, unavailable.failure
}

// request sends the request of each member once, and sets its reply and failure.
func (l *Locker) request(ctx context.Context, batch []*acquisition) {
	if len(batch) == 1 {
		l.requestAtServer(ctx, batch)
		return
	}
	key := func(a *acquisition) string { return a.req.Keys.Lock }
	backend.ForEachServer(l.backend, batch, key, func(_ string, batch []*acquisition) { l.requestAtServer(ctx, batch) })
}

func (l *Locker) requestAtServer(ctx context.Context, batch []*acquisition) {
	sent := l.now()
	reqs := make([]backend.AcquireRequest, len(batch))
	for i, a := range batch {
		a.attempts++
		a.req.Proposal = sent.Proposal()
		if a.req.From != nil { // never lower, or a late request could replace the fence
			a.req.MinFence = max(a.req.MinFence, a.req.Proposal)
		}
		reqs[i] = a.req
	}
	for i, result := range l.backend.Acquire(ctx, reqs) {
		result.Reply.SentAt = cmp.Or(result.Reply.SentAt, sent)
		batch[i].record(result.Reply, result.Err)
	}
	if behind := raiseBehind(batch); len(behind) > 0 {
		l.requestAtServer(ctx, behind)
	}
}

func (a *acquisition) record(reply backend.AcquireReply, failure error) {
	a.reply, a.failure = reply, failure
	a.maybeGranted = a.maybeGranted || reply.Status == backend.Granted || backend.MaybeApplied(failure)
	transient := backend.IsTransient(failure)
	if !transient || backend.Starting(failure) {
		a.locker.served.Store(true)
	}
	if transient && backend.MaybeApplied(failure) {
		a.unanswered++
	}
}

// accept acts on a reply: it starts the lease, or returns a *HeldError.
func (a *acquisition) accept() error {
	if a.reply.Status == backend.Granted {
		return a.start(a.reply)
	}
	a.maybeGranted = a.granted || a.maybeGranted && a.req.Entry != nil
	a.setHeld(a.reply.Current)
	return a.lastHeld
}

// send repeats the request until Redis answers, or backOff gives up.
func (a *acquisition) send(ctx context.Context, w *waitqueue.Waiter) error {
	l := a.locker
	for run := (failureRun{began: l.now().Mono}); ; {
		l.request(l.attemptContext(ctx, run.failures == 0), []*acquisition{a})
		if a.failure == nil {
			a.lock.events().answered()
		}
		if !backend.IsTransient(a.failure) {
			return publicError("acquire", a.lock.fence.Resource, a.failure)
		}
		if err := a.backOff(ctx, w, &run, a.failure); err != nil {
			return err
		}
	}
}

// try asks for the lock without queueing, and starts its lease or returns a *HeldError.
func (a *acquisition) try(ctx context.Context) error {
	if err := a.send(ctx, nil); err != nil {
		return err
	}
	return a.accept()
}
