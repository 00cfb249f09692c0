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

// maxBlockingTicketAge limits how long DoTicket waits for a lock that another ticket holds: it
// gives up once that ticket is this old. This breaks a deadlock. The blocking ticket's message may
// be stuck in the job queue until the waiting worker is free to process it.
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
// Lost replies are retried, and do not use a ticket up. Retries do not extend a ticket: it expires at
// the time that the sender chose. Call [Locker.Discard] when no delivery will follow, after DoTicket
// has returned.
//
// # If the ticket is gone
//
// A ticket may be gone because a worker crashed, or because its message was delivered twice.
// DoTicket then logs a warning, queues for the lock as Do does, and releases it whether or not fn
// succeeds. So fn must skip work that is already done, and must expect that others have held the
// lock since the hand-over.
//
// If worker B gets a duplicate of a message that worker A is still processing, B waits for A. If A
// fails, B takes over the ticket five seconds later.
//
// While DoTicket queues for the lock, the ticket of another message may hold that lock. Waiting
// could deadlock, because that message may need this very worker. So DoTicket returns a
// *[HeldError] once the blocking ticket is five seconds old. Retries keep failing for as long as
// the resource's messages wait that long for a worker. So check for finished work before DoTicket,
// retry after a random delay, and run more workers than there are busy resources.
//
// Use DoTicket in all workers of a queue. If a duplicate message reaches a worker that calls
// [Locker.AcceptDoMany], that worker can release some of the ticket's locks between two attempts.
//
// # Errors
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
	ticketExpiry time.Time // zero unless the call got its locks from the ticket
	// leftovers is set if the ticket no longer holds its first lock. It lists the ticket's other
	// locks, which may still exist in Redis and block this call.
	leftovers []cleanup.Orphan
	succeeded bool
	returned  atomic.Bool // returnLocks has passed the locks back to the ticket
}

// takeForDelivery takes the locks from the ticket. If the ticket is gone, it waits for the locks as
// DoMany does.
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
	// We may be blocked by our own ticket: a concurrent DoTicket that fails puts the locks back
	// into the ticket. So try to accept it once more.
	a.startOver()
	own, _ := a.delivery.ticket.decode() // cannot fail: newAcceptance has validated the ticket
	a.takeFrom(own)
	if failed, err = a.acceptDelivery(ctx); errors.Is(err, ErrTicketGone) {
		return blocker, waitErr
	}
	return failed, err
}

// startOver releases whatever the call has in Redis, and replaces all members with fresh ones.
func (a *acquisition) startOver() {
	a.locker.abandon(&a.releases, a.members)
	for _, m := range a.members {
		a.members[m.index] = m.replacement(m.lock.fence.Resource)
	}
}

// acceptDelivery takes the ticket's locks. It records the ticket's expiry, so that a failed job can
// restore the ticket with the same expiry.
func (a *acquisition) acceptDelivery(ctx context.Context) (*member, error) {
	first := a.members[0]
	a.beginStep()
	end, err := first.readTicketExpiry(ctx)
	if err != nil {
		return first, err
	}
	// On a quorum, an accept that is canceled halfway destroys the ticket. So delay the
	// cancellation of ctx by one request timeout.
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

// readTicketExpiry asks Redis when the ticket that holds m's resource expires. It returns a
// *TicketGoneError if the holder is not a ticket, and the zero time if the resource is free.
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

// freeLeftovers cleans up after a ticket that has lost its first lock, and so cannot be accepted.
// The ticket may still hold its other locks, which would block this DoTicket, so freeLeftovers
// releases them.
//
// It is a no-op until this call has acquired the first lock. Before that, another receiver may have
// won the ticket, and still be taking the other locks.
func (a *acquisition) freeLeftovers(ctx context.Context) {
	d := a.delivery
	if d == nil || len(d.leftovers) == 0 || !a.members[0].isGranted() {
		return
	}
	a.locker.orphans.Submit(&a.releases, d.leftovers...)
	d.leftovers = nil
	a.releases.Wait(a.locker.opts.CommandTimeout, ctx.Done())
}

// waitUnlessTicketStays waits for the lock, but gives up with a *HeldError if a ticket older than
// maxBlockingTicketAge holds it.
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

// awaitIdleTicket polls the lock until a ticket older than maxBlockingTicketAge holds it. It
// returns false if ctx ends first.
func (l *Locker) awaitIdleTicket(ctx context.Context, keys backend.Keys) (backend.LockInfo, bool) {
	var fenceID int64
	// A fence ID is a timestamp, and so gives the ticket's age. But the ID may be ahead of our
	// clock, so also measure the age from when we first saw the ID.
	var firstSeen time.Time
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

// Release frees the locks if the job has succeeded. Otherwise it returns them to the ticket, if the
// ticket is still valid.
func (d *delivery) Release(ctx context.Context) error {
	switch {
	case !d.succeeded:
		if !d.ticketExpiry.IsZero() {
			// The job may have failed because Redis is down, and returnLocks gives up after a few
			// tries. So first wait out any outage: renew blocks until Redis answers, or until ctx
			// or the lease ends.
			_, _ = d.acquisition.renew(ctx, d.acquisition.members)
		}
		return d.returnLocks(ctx, d.LockSet)
	// A failed HandOver has made our ticket valid again for a retry. But the job returned nil, so
	// no retry will come, and the ticket must be discarded.
	case d.returned.Load():
		if err := d.acquisition.locker.Discard(ctx, d.ticket); !errors.Is(err, ErrTicketGone) {
			return err
		}
		return nil
	}
	return d.LockSet.Release(ctx)
}

// returnLocks passes the locks of set back to the ticket, for the job's next attempt. It releases
// them instead if d is nil, or if the ticket or a lock has ended.
func (d *delivery) returnLocks(ctx context.Context, set *LockSet) error {
	if d == nil || time.Until(d.ticketExpiry) < MinTTL || set.Err() != nil {
		return set.Release(ctx)
	}
	h := &handOver{locker: d.acquisition.locker, locks: set.locks, validFor: time.Until(d.ticketExpiry).Truncate(time.Millisecond)}
	h.ticket, _ = d.ticket.decode() // cannot fail: newAcceptance has validated the ticket
	if !h.begin() {
		return set.Release(ctx)
	}
	h.endContexts()
	err := h.run(context.WithoutCancel(ctx))
	d.returned.Store(err == nil)
	return err
}
