package fencedlock

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
	"github.com/fenced-go/fenced/fencedlock/internal/ticket"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
	"github.com/fenced-go/fenced/fencedstore"
)

// maxBlockingTicketAge is the age up to which DoTicket expects a ticket in its way to be accepted.
const maxBlockingTicketAge = 5 * time.Second

// DoTicket is the call for a queue's worker: it takes the lock or set of a ticket, calls fn as
// [Locker.DoMany] does, and releases. Acknowledge the message if it returns nil. After an error,
// have the queue deliver the message again. opts may be nil; nothing of the sender's options
// applies.
//
// What becomes of the lock depends on how fn ends:
//
//   - If fn returns nil, the lock is released.
//   - If fn fails or panics, or a store fails to claim, the lock goes back to the ticket, and the
//     next delivery continues under it. For that step, DoTicket waits through an outage of Redis
//     while ctx and the lease last.
//   - If fn calls [HandOver] for a next stage, the lock goes to the new ticket. If sending fails,
//     the lock goes back to t.
//   - If the lock is lost, as by MaxHold, Close or an outage beyond the TTL, or if HandOver fails
//     before it sends, the resource is free and the ticket is gone.
//
// Lost replies are retried, and do not use a ticket up. Retries do not extend a ticket: it ends
// when the sender chose. Call [Locker.Discard] when no delivery will follow, after DoTicket has
// returned.
//
// If the ticket is gone, as after a crash or a second delivery, DoTicket logs a warning, waits for
// the lock in line, and releases it however fn ends. So fn must skip what is done already, and
// other holders may have come in between. A second delivery that arrives during an attempt waits
// for that attempt. If the attempt fails, the second delivery continues with the ticket five
// seconds later.
//
// DoTicket does not keep waiting behind another ticket, whose message may need this worker. Once
// that ticket is five seconds old, DoTicket returns a *[HeldError]. Retries get the same error for
// as long as later tickets wait over five seconds. So check for finished work before DoTicket,
// retry after a random delay, and run more workers than there are busy resources.
//
// Use DoTicket in all workers of a queue. A second delivery to [Locker.AcceptDoMany] can free a
// part of a set between two attempts.
//
// DoTicket refuses the same tickets as [Locker.AcceptMany]. Its other errors are those of DoMany.
// An [ErrTicketGone] can only come from fn, such as from its HandOver. If ctx ends while DoTicket
// takes the ticket, it waits for the request in flight before it returns.
func (l *Locker) DoTicket(ctx context.Context, t Ticket, opts *AcquireOptions, fn func(ctx context.Context, fences []fencedstore.Fence) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	a, err := l.newAcceptance(ctx, t, opts, waitForLock)
	if err != nil {
		return err
	}
	d := &delivery{acquisition: a, ticket: t}
	a.delivery = d
	if err := a.run(ctx); err != nil {
		return err
	}
	d.LockSet = a.lockSet()
	d.locks[0].delivery = d
	return workUnder(ctx, d, d.locks[0], func(ctx context.Context) error {
		err := fn(ctx, d.Fences())
		d.succeeded = err == nil
		return err
	}).err()
}

// delivery is the state of one call of DoTicket.
type delivery struct {
	*LockSet     // nil while acquiring
	acquisition  *acquisition
	ticket       Ticket
	ticketExpiry time.Time        // of the ticket; zero if it is gone
	leftovers    []cleanup.Orphan // what a ticket that is gone may still have, except its first lock
	succeeded    bool
	returned     atomic.Bool // the ticket has the locks again
}

// takeForDelivery takes the locks from the ticket, or else waits for them.
func (a *acquisition) takeForDelivery(ctx context.Context) (*member, error) {
	failed, err := a.acceptDelivery(ctx)
	if !errors.Is(err, ErrTicketGone) {
		return failed, err
	}
	failed.events().log(slog.LevelWarn, "the ticket is gone, waiting for the lock", 0, slog.Any("err", err))
	a.delivery.leftovers = a.ticketOrphans(a.members[1:])
	a.startOver()
	blocker, waitErr := a.takeAll(ctx)
	if blocker != a.members[0] || !blocker.isHeld(waitErr) || ctx.Err() != nil {
		return blocker, waitErr
	}
	// The ticket in the way may be this one, after another delivery has failed.
	a.startOver()
	own, _ := a.delivery.ticket.decode() // newAcceptance has checked it
	a.takeFrom(own)
	if failed, err = a.acceptDelivery(ctx); errors.Is(err, ErrTicketGone) {
		return blocker, waitErr
	}
	return failed, err
}

// startOver replaces the members by ones that have asked for nothing.
func (a *acquisition) startOver() {
	a.locker.abandon(&a.releases, a.members)
	for _, m := range a.members {
		a.members[m.index] = m.replacement(m.lock.fence.Resource)
	}
}

// acceptDelivery is takeTicket, and notes the ticket's end.
func (a *acquisition) acceptDelivery(ctx context.Context) (*member, error) {
	first := a.members[0]
	a.beginStep()
	end, err := first.readTicketExpiry(ctx)
	if err != nil {
		return first, err
	}
	// On a quorum, an accept that is given up halfway ends the ticket. So it may outlast ctx by one request.
	accept, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	defer context.AfterFunc(ctx, func() {
		retry.Sleep(a.locker.backend.Timeouts().Request(), accept.Done(), nil)
		stop()
	})()
	failed, err := a.takeTicket(accept)
	switch {
	case err == nil:
		a.delivery.ticketExpiry = end
	case accept.Err() != nil:
		err = failed.joinErrors(contextError(ctx))
	}
	return failed, err
}

// readTicketExpiry asks Redis when the ticket that has m's lock ends. It returns a *TicketGoneError if
// a process has the lock, and the zero time if it is free.
func (m *member) readTicketExpiry(ctx context.Context) (end time.Time, _ error) {
	_, err := m.locker.retryUntilAnswered(ctx, nil, func(failures int) (*member, error) {
		asked := time.Now()
		lock := m.locker.backend.Inspect(m.attemptContext(ctx, failures == 0), []backend.Keys{m.req.Keys})[0]
		held, isTicket := ticket.LockIn(lock.Reply)
		if isTicket {
			end = asked.Add(held.TTL)
		} else if lock.Reply.Held {
			return m, &TicketGoneError{Resource: m.lock.fence.Resource}
		}
		return m, lock.Err
	})
	return end, err
}

// freeLeftovers keeps a call from waiting for its own ticket. While the call has the first lock, no
// other receiver is taking the rest.
func (a *acquisition) freeLeftovers(ctx context.Context) {
	d := a.delivery
	if d == nil || len(d.leftovers) == 0 || !a.members[0].isGranted() {
		return
	}
	a.locker.orphans.Submit(&a.releases, d.leftovers...)
	d.leftovers = nil
	a.releases.Wait(a.locker.opts.CommandTimeout, ctx.Done())
}

// waitUnlessTicketStays waits for the lock as wait does. It gives up with a *HeldError if a ticket
// older than maxBlockingTicketAge holds the lock.
func (m *member) waitUnlessTicketStays(ctx context.Context, limit waitqueue.Limit) error {
	wait, stop := context.WithCancel(ctx)
	defer stop()
	found := make(chan *HeldError, 1)
	l := m.locker
	resource := m.lock.fence.Resource
	keys := m.req.Keys
	go func() {
		defer stop()
		if held, ok := l.awaitIdleTicket(wait, keys); ok {
			found <- &HeldError{Resource: resource, Label: held.Label, TTL: held.TTL, FenceID: held.FenceID}
		}
	}()
	err := m.wait(wait, limit)
	if err != nil && ctx.Err() == nil && len(found) > 0 {
		m.setHeldError(<-found)
		return m.lastHeld
	}
	return err
}

// awaitIdleTicket returns the lock once it is a ticket older than maxBlockingTicketAge, or false when ctx ends.
func (l *Locker) awaitIdleTicket(ctx context.Context, keys backend.Keys) (backend.LockInfo, bool) {
	var fenceID int64
	var firstSeen time.Time // a fence may be ahead of the clock
	for {
		lock := l.backend.Inspect(l.requestContext(ctx), []backend.Keys{keys})[0]
		held, isTicket := ticket.LockIn(lock.Reply)
		if held.FenceID != fenceID {
			fenceID = held.FenceID
			firstSeen = time.Now()
		}
		age := max(time.Since(firstSeen), time.Since(fencedstore.Fence{ID: fenceID}.Time()))
		if isTicket && age >= maxBlockingTicketAge {
			return held, true
		}
		if !retry.Sleep(time.Second, ctx.Done(), nil) {
			return held, false
		}
	}
}

// Release ends the delivery. Only a job that has succeeded frees its locks.
func (d *delivery) Release(ctx context.Context) error {
	switch {
	case !d.succeeded:
		if !d.ticketExpiry.IsZero() {
			_, _ = d.acquisition.renew(ctx, d.acquisition.members) // waits through an outage, which may be why fn has failed
		}
		return d.returnLocks(ctx, d.LockSet)
	case d.returned.Load(): // after a failed send, whose error fn has ignored
		if err := d.acquisition.locker.Discard(ctx, d.ticket); !errors.Is(err, ErrTicketGone) {
			return err
		}
		return nil
	}
	return d.LockSet.Release(ctx)
}

// returnLocks passes set back to the ticket. It releases set if d is nil, or the ticket has ended.
func (d *delivery) returnLocks(ctx context.Context, set *LockSet) error {
	if d == nil || time.Until(d.ticketExpiry) < MinTTL || set.Err() != nil {
		return set.Release(ctx)
	}
	h := &handOver{locker: d.acquisition.locker, locks: set.locks, validFor: time.Until(d.ticketExpiry).Truncate(time.Millisecond)}
	h.ticket, _ = d.ticket.decode() // newAcceptance has checked it
	if !h.begin() {
		return set.Release(ctx)
	}
	h.endContexts()
	err := h.run(context.WithoutCancel(ctx))
	d.returned.Store(err == nil)
	return err
}
