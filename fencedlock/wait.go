package fencedlock

import (
	"context"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
)

// queuesAtOnce reports whether a call for this lock alone should join the local queue without
// asking first. Otherwise it asks, because a free resource needs no subscription.
func (a *acquisition) queuesAtOnce() bool {
	l := a.locker
	return !a.granted && a.mode != noWait && !l.opts.Unfair && l.waiters.Active(a.req.Keys.Lock)
}

// wait returns when the lock and its legacy key are taken, or the lock was lost in between.
func (a *acquisition) wait(ctx context.Context) (err error) {
	switch {
	case a.granted:
		return a.waitForLegacy(ctx)
	case a.locker.opts.Unfair:
		err = a.poll(ctx)
	default:
		err = a.queue(ctx)
	}
	if err != nil || a.locker.legacy == nil {
		return err
	}
	if err := a.yieldToLegacy(ctx); err != nil {
		return err
	}
	return a.waitForLegacy(ctx)
}

// poll asks at random instants until the lease has started.
func (a *acquisition) poll(ctx context.Context) error {
	for {
		if err := a.locker.sleep(ctx, waitqueue.UnfairPollInterval(a.lastHeld.TTL)); err != nil {
			return err
		}
		if err := a.try(ctx); !a.isHeld(err) {
			return err
		}
	}
}

// queue waits in order until the lease has started. A legacy key cannot change hands in memory.
func (a *acquisition) queue(ctx context.Context) error {
	_, isSlot := a.lock.parent.(*slotWatch) // long turns on every slot would starve other processes
	w := a.locker.waiters.Join(a.lock.lease, a.unanswered == 0 && a.locker.legacy == nil, isSlot)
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
		a.granted, a.maybeGranted, a.lastHeld = true, true, nil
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
		err := a.send(ctx, w)
		switch reply := a.reply; {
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
			w.BeginTurn(reply.SentAt.Mono)
			return a.start(reply)
		}
	}
}

// passPlace leaves the queue entry, and a lock that may have been granted to it, to the next
// local waiter if there is one.
func (a *acquisition) passPlace(w *waitqueue.Waiter) {
	orphans, o := a.locker.orphans, a.orphan()
	p := &waitqueue.Place{Request: a.req, Unanswered: a.unanswered}
	p.Release = func() {
		orphans.Release(o)
		if p.Unanswered > 0 {
			orphans.Recheck(o, 0)
		}
	}
	if w.PassPlace(p) {
		a.req.Entry, a.maybeGranted, a.unanswered = nil, false, 0
	}
}

// takePlace continues where the previous head gave up, if it did.
func (a *acquisition) takePlace(w *waitqueue.Waiter) {
	p := w.TakePlace()
	if p == nil {
		return
	}
	if a.unanswered > 0 {
		a.locker.orphans.Recheck(a.orphan(), 0)
	}
	p.Request.TTL = a.req.TTL
	a.req, a.unanswered, a.maybeGranted = p.Request, p.Unanswered, p.Unanswered > 0
	a.lock.lease.SetOwner(a.req.Owner)
}
