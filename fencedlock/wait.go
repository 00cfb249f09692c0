package fencedlock

import (
	"context"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/footprint"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
)

// queuesAtOnce reports whether a call for a single lock should join the queue without first trying
// to acquire. Trying first avoids subscribing to wake-up messages if the lock is free. That saves
// nothing if the Locker is already subscribed, or has other waiters for the resource.
func (m *member) queuesAtOnce() bool {
	l := m.locker
	return !m.isGranted() && m.mode != noWait && !l.opts.Unfair && l.waiters.Active(m.req.Keys.Lock)
}

// wait blocks until m holds the lock and, with Options.Legacy, the legacy key. It also returns nil
// if the lock is lost while m waits for the legacy key. If limit is reached first, it returns
// m.lastHeld.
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

// poll requests the lock at random intervals until it is granted or limit is reached.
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

// waitInQueue joins the Locker's local queue, and waits until m holds the lock. The lock comes from
// Redis, or is inherited in memory from a local holder. A lock with a legacy key cannot be
// inherited.
func (m *member) waitInQueue(ctx context.Context, limit waitqueue.Limit) error {
	canInherit := m.unanswered == 0 && m.locker.legacy == nil
	// Pass a slot between local waiters only briefly, or one busy process could keep all slots and
	// starve the others.
	brief := m.mode == waitForSlot
	w := m.locker.waiters.Join(m.lock.lease, limit, canInherit, brief)
	defer w.Leave()
	outcome, outage := w.AwaitHead(ctx, m.setHeld)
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
			// After MaxWait, our queue entry must be gone when the call returns. The cleanup waits
			// only for the release of locks, and removes mere queue entries in the background. So
			// mark the entry as possibly granted.
			m.footprint.Apply(footprint.OnMaybeGranted)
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

// waitInRedis waits in Redis' queue on behalf of all local waiters, until the lock is granted. A
// wake-up message means that Redis has reserved the lock for a short time. The next request
// confirms the reservation, and extends it to the full TTL.
func (m *member) waitInRedis(ctx context.Context, w *waitqueue.Waiter, limit waitqueue.Limit) error {
	w.Subscribe(ctx)
	var announced backend.Grant // the grant in the latest wake-up message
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
			// We took over another waiter's queue entry, so the lock has that waiter's label.
			// Request a new fence, which makes Redis store our label.
			m.req.Label = m.lock.label
			m.req.MinFence = reply.Grant.FenceID + 1
			m.lock.lease.SetOwner(m.req.Owner)
		default:
			if reply.Grant.FenceID == announced.FenceID {
				// Only the wake-up message says how many further fence IDs Redis has reserved for
				// our local waiters.
				m.reply.Grant = announced
			}
			w.ReportGranted(reply.SentAt.Mono)
			return m.start()
		}
	}
}

// leavePlaceToNext gives m's entry in Redis' queue to the next local waiter, if there is one. That
// waiter also gets any lock that Redis has already granted to the entry.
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
		m.footprint.Apply(footprint.OnPlaceTakenOver)
	}
}

// takePlace takes over the entry in Redis' queue that an earlier local waiter left when it gave up,
// if any.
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
		m.footprint.Apply(footprint.OnMaybeGranted)
	}
	m.lock.lease.SetOwner(m.req.Owner)
}
