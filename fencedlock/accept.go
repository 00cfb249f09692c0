package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/ticket"
	"github.com/fenced-go/fenced/fencedstore"
)

// ErrTicketGone says that a ticket has no lock any more: it was accepted or discarded, it has
// expired, an operator has forced its release, or Redis has lost it. For details, use errors.As
// with *[TicketGoneError]. If nodes of a quorum did not answer and may have had the ticket, the
// error also wraps a *[QuorumError].
var ErrTicketGone = errors.New("fencedlock: ticket gone")

// TicketGoneError names the resource that a ticket has lost. It matches [ErrTicketGone].
type TicketGoneError struct {
	// Resource names a lock that the ticket no longer holds.
	Resource string
}

func (e *TicketGoneError) Error() string {
	return fmt.Sprintf("fencedlock: the ticket for %q is gone: used, expired, released by force or lost", e.Resource)
}

// Is makes errors.Is(e, ErrTicketGone) true.
func (e *TicketGoneError) Is(target error) bool { return target == ErrTicketGone }

// Accept takes the lock of a ticket from [Lock.HandOver], with a higher fence, and has every store
// claim it. From then on the stores refuse the sender. Accept never waits for a holder, but waits
// through an outage as [Locker.Acquire] does, and calls the same hooks. opts may be nil; nothing of
// the sender's options applies.
//
// A ticket works once: of several receivers at most one succeeds, and the others get
// [ErrTicketGone]. That error does not say whether the work was done. The worker of a queue should
// call [Locker.DoTicket] instead, which handles retries and second deliveries.
//
// If Accept fails for another reason, for example because a store fails to claim, it releases any
// lock that it has taken. The ticket may then be used up.
//
// Accept returns [ErrInvalidArgument] for the zero Ticket, a ticket for several resources, or a
// ticket made under another Options.Prefix. It returns [ErrConfig] if Options.Legacy is set. These
// errors leave the ticket as it is. Other errors are those of Acquire.
func (l *Locker) Accept(ctx context.Context, t Ticket, opts *AcquireOptions) (*Lock, error) {
	a, err := l.newAcceptance(ctx, t, opts, waitForLock)
	if err != nil {
		return nil, err
	}
	if len(a.members) > 1 {
		return nil, invalid("ticket", fmt.Sprintf("is for %d resources; use AcceptMany or AcceptDoMany", len(a.members)))
	}
	if err := a.run(ctx); err != nil {
		return nil, err
	}
	return a.members[0].lock.newHandle(), nil
}

// AcceptMany is [Locker.Accept] for a ticket with any number of resources: it returns with all of
// them, or with none. If one of the locks is gone, it releases the others.
//
// If several receivers have the same ticket, they race for the resource that sorts first, and the
// winner takes the rest. So a call that finds the first resource taken leaves time for a possible
// winner: it releases whatever the ticket still holds only after Options.TTL, in the background.
func (l *Locker) AcceptMany(ctx context.Context, t Ticket, opts *AcquireOptions) (*LockSet, error) {
	a, err := l.newAcceptance(ctx, t, opts, waitForLock)
	if err != nil {
		return nil, err
	}
	if err := a.run(ctx); err != nil {
		return nil, err
	}
	return handOutSet(a.lockSet(), nil)
}

// AcceptDo is [Locker.Do] with a ticket: it accepts as [Locker.Accept] does, calls fn, and releases.
// fn may pass the lock on with [HandOver].
func (l *Locker) AcceptDo(ctx context.Context, t Ticket, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	k, err := l.Accept(ctx, t, opts)
	if err != nil {
		return err
	}
	return k.work(ctx, fn).err()
}

// AcceptDoMany is [Locker.DoMany] with a ticket, which it accepts as [Locker.AcceptMany] does.
func (l *Locker) AcceptDoMany(ctx context.Context, t Ticket, opts *AcquireOptions, fn func(ctx context.Context, fences []fencedstore.Fence) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	set, err := l.AcceptMany(ctx, t, opts)
	if err != nil {
		return err
	}
	return set.work(ctx, fn).err()
}

// Discard frees the resources of a ticket that is not needed, such as one that could not be sent. It
// claims no fence at the stores. Like [Lock.Release], it works even if ctx has ended.
//
// If Discard returns nil, no receiver has taken a lock from the ticket, and none will. An
// [ErrTicketGone] says that one of the locks was gone. Discard still frees the other locks, so a
// receiver that is taking them fails. After an [ErrUnavailable], it keeps trying in the background
// until the ticket ends, or until Close. It refuses the same tickets as [Locker.AcceptMany].
//
// While an attempt of [Locker.DoTicket] is running, Discard returns ErrTicketGone and frees
// nothing. If the attempt then fails, the ticket locks its resources again.
func (l *Locker) Discard(ctx context.Context, t Ticket) error {
	if err := checkContext(ctx); err != nil {
		return err
	}
	return l.discard(ctx, t, MaxTTL, nil)
}

// discard takes the locks from t and releases them. ttl is an upper bound on t's lifetime.
//
// d is nil except in one case: a DoTicket accepted ticket A, and its callback handed the locks over
// to t but failed to send t. discard then passes the locks back to A, so that the job can be
// retried.
func (l *Locker) discard(ctx context.Context, t Ticket, ttl time.Duration, d *delivery) error {
	ctx = context.WithoutCancel(ctx)
	a, err := l.newAcceptance(ctx, t, &AcquireOptions{Stores: []fencedstore.Claimer{}}, noWait)
	if err != nil {
		return err
	}
	a.ticketTTL = ttl
	defer a.releaseOnPanic()
	for _, m := range a.members {
		m.op = "discard the ticket for"
	}
	if failed, err := a.takeTicket(ctx); err != nil {
		return a.abort(ctx, failed, err)
	}
	a.finished = true
	return d.returnLocks(ctx, a.lockSet())
}

// newAcceptance validates the arguments, and prepares an acquisition of the locks of t.
func (l *Locker) newAcceptance(ctx context.Context, t Ticket, opts *AcquireOptions, mode waitMode) (*acquisition, error) {
	f, err := t.decode()
	if err != nil {
		return nil, err
	}
	if !f.HasPrefix(l.opts.Prefix) {
		return nil, invalid("ticket", fmt.Sprintf("was made under another Options.Prefix than %q", l.opts.Prefix))
	}
	if err := l.checkNoLegacy("accept", f.Resources[0]); err != nil {
		return nil, err
	}
	a, err := l.newAcquisition(ctx, f.Resources, opts, mode)
	if err != nil {
		return nil, err
	}
	a.ticketTTL = MaxTTL // a ticket does not encode its expiry
	a.takeFrom(f)
	return a, nil
}

// takeFrom sets up each member's request to take its lock over from the ticket t.
func (a *acquisition) takeFrom(t ticket.Ticket) {
	for _, m := range a.members {
		from := m.req.Owner
		from.Holder = t.Holder
		from.Session = a.locker.backend.NewSession()
		m.op = "accept"
		m.req.From = &from
		m.req.MinFence = t.FenceID + 1
	}
}

// takeTicket takes over all locks of a ticket. Racing receivers compete for the first resource, and
// only the winner takes the other resources.
func (a *acquisition) takeTicket(ctx context.Context) (*member, error) {
	a.beginStep()
	l := a.locker
	first, rest := a.members[:1], a.members[1:]
	if failed, err := l.passLocks(ctx, first, (*member).start); err != nil {
		switch {
		case a.mode == noWait: // only Discard uses this mode, and it frees every lock
			a.releaseTicketLocks(a.members)
		case len(rest) == 0 || !errors.Is(err, ErrTicketGone):
		case a.delivery != nil: // DoTicket releases the other locks later, in freeLeftovers
		case ticket.MayHaveWinner(l.backend.Inspect(l.requestContext(ctx), []backend.Keys{first[0].req.Keys})[0]):
			l.orphans.ReleaseAfter(l.opts.TTL, a.ticketOrphans(rest)...)
		default:
			a.releaseTicketLocks(rest)
		}
		return failed, err
	}
	if failed, err := l.passLocks(ctx, rest, (*member).start); err != nil {
		a.releaseTicketLocks(rest)
		return failed, err
	}
	if slices.ContainsFunc(rest, func(m *member) bool { return m.attempts > 1 }) {
		// A request was retried, so Redis may have restarted and lost the locks that we took
		// earlier. Renew them to find out.
		return a.renew(ctx, a.members)
	}
	return nil, nil
}

// releaseTicketLocks releases, in the background, any of the members' resources that the ticket
// still holds.
func (a *acquisition) releaseTicketLocks(members []*member) {
	a.locker.orphans.Submit(&a.releases, a.ticketOrphans(members)...)
}

// ticketOrphans returns requests that release the ticket's locks on the members' resources. It
// skips the locks that we have already taken from the ticket.
func (a *acquisition) ticketOrphans(members []*member) []cleanup.Orphan {
	var orphans []cleanup.Orphan
	for _, m := range filter(members, func(m *member) bool { return !m.isGranted() }) {
		req := backend.ReleaseRequest{LockRef: backend.LockRef{Owner: *m.req.From}, TTL: a.ticketTTL, Foreign: true}
		orphans = append(orphans, cleanup.Orphan{Resource: m.lock.fence.Resource, Request: req, Answered: true})
	}
	return orphans
}
