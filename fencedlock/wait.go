package fencedlock

import (
	"context"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/footprint"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
)

// queuesAtOnce reports whether a call for this lock alone should join the local queue without
// asking first. Otherwise it asks, because a free resource needs no subscription.
func (m *member) queuesAtOnce() bool {
	l := m.locker
	return !m.isGranted() && m.mode != noWait && !l.opts.Unfair && l.waiters.Active(m.req.Keys.Lock)
}

// wait returns when the lock and its legacy key are taken, or the lock was lost in between. If the
// resource is still held at the limit, it returns m.lastHeld.
func (m *member) wait(ctx context.Context, limit waitqueue.Limit) (err error) {
	switch {
	case m.isGranted():
		return m.waitForLegacy(ctx, limit)
	case m.locker.opts.Unfair:
		err = m.poll(ctx, limit)
	default:
		err = m.waitInQueue(ctx, limit)
	}
	if err != nil || m.locker.legacy == nil {
		return err
	}
	if err := m.yieldToLegacy(ctx); err != nil {
		return err
	}
	return m.waitForLegacy(ctx, limit)
}

// poll asks at random instants until the lease has started.
func (m *member) poll(ctx context.Context, limit waitqueue.Limit) error {
	for {
		pause := limit.Cap(waitqueue.UnfairPollInterval(m.lastHeld.TTL))
		if err := m.locker.sleep(ctx, pause); err != nil {
			return err
		}
		if err := m.try(ctx); !m.isHeld(err) || limit.Reached() {
			return err
		}
	}
}

// waitInQueue waits in order until the lease has started. A legacy key cannot change hands in memory.
func (m *member) waitInQueue(ctx context.Context, limit waitqueue.Limit) error {
	canInherit := m.unanswered == 0 && m.locker.legacy == nil
	brief := m.mode == waitForSlot // long turns on every slot would starve other processes
	w := m.locker.waiters.Join(m.lock.lease, limit, canInherit, brief)
	defer w.Leave()
	outcome, outage := w.AwaitTurn(ctx, m.setHeld)
	switch {
	case outcome == waitqueue.Head:
		m.takePlace(w)
		err := m.waitInRedis(ctx, w, limit)
		overdue := m.isHeld(err)
		interrupted := err != nil && ctx.Err() != nil
		if overdue || interrupted {
			m.leavePlaceToNext(w)
		}
		if overdue && m.footprint == footprint.Queued {
			m.footprint.Apply(footprint.OnDoubt) // so the call waits until its entry is removed
		}
		return err
	case outcome == waitqueue.Overdue:
		return m.lastHeld
	case outcome == waitqueue.Inherited:
		m.req.Owner = m.lock.lease.Ref().Owner
		m.lock.fence.ID = m.lock.lease.Grant().FenceID
		m.lastHeld = nil
		m.footprint.Apply(footprint.OnStart)
		return nil
	case outage == nil:
		return interruptionError(ctx)
	case outcome == waitqueue.Dismissed:
		m.lastHeld = nil
		return outage
	default:
		m.lastHeld = nil
		return m.joinErrors(interruptionError(ctx), outage)
	}
}

// waitInRedis holds the process's place in the Redis queue until the lock is granted. A
// wake-up only prompts the next request, which extends the short first lease to the TTL.
func (m *member) waitInRedis(ctx context.Context, w *waitqueue.Waiter, limit waitqueue.Limit) error {
	w.Subscribe(ctx)
	var announced backend.Grant // by a wake-up
	for {
		m.enqueue(w.Waker())
		if err := m.send(ctx, w); err != nil {
			return err
		}
		switch reply := m.reply; {
		case reply.Status != backend.Granted:
			m.setHeld(reply.Current)
			w.ReportHeld(reply.Current, reply.Position)
			if limit.Reached() {
				return m.lastHeld
			}
			var ok bool
			if announced, ok = w.AwaitWakeUp(ctx, reply); !ok {
				return interruptionError(ctx)
			}
		case m.req.Label != m.lock.label:
			// An inherited place has the previous waiter's label. Asking for a new fence rewrites the label.
			m.req.Label = m.lock.label
			m.req.MinFence = reply.Grant.FenceID + 1
			m.lock.lease.SetOwner(m.req.Owner)
		default:
			if reply.Grant.FenceID == announced.FenceID {
				m.reply.Grant = announced // only the wake-up names the reserved fences
			}
			w.BeginTurn(reply.SentAt.Mono)
			return m.start()
		}
	}
}

// leavePlaceToNext leaves the queue entry, and a lock that may have been granted to it, to the next
// local waiter.
func (m *member) leavePlaceToNext(w *waitqueue.Waiter) {
	orphans := m.locker.orphans
	o := m.orphan()
	p := &waitqueue.Place{Request: m.req, Unanswered: m.unanswered}
	p.Release = func() {
		orphans.Release(o)
		if p.Unanswered > 0 {
			orphans.Recheck(o, 0)
		}
	}
	if w.PassPlace(p) {
		m.req.Entry = nil
		m.unanswered = 0
		m.footprint.Apply(footprint.OnPassOn)
	}
}

// takePlace takes over the place in the Redis queue that the previous head left, if there is any.
func (m *member) takePlace(w *waitqueue.Waiter) {
	p := w.TakePlace()
	if p == nil {
		return
	}
	if m.unanswered > 0 {
		m.locker.orphans.Recheck(m.orphan(), 0)
	}
	p.Request.TTL = m.req.TTL
	m.req = p.Request
	m.unanswered = p.Unanswered
	m.footprint.Apply(footprint.OnEnqueue)
	if p.Unanswered > 0 {
		m.footprint.Apply(footprint.OnDoubt)
	}
	m.lock.lease.SetOwner(m.req.Owner)
}
