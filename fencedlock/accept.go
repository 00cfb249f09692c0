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

// ErrTicketGone says that a [Ticket] can no longer be exchanged for its lock. The ticket has
// expired, or was already accepted, discarded, released by force, or lost by Redis. For details,
// use errors.As with *[TicketGoneError]. If quorum nodes that may have stored the ticket did not
// answer, the error also wraps a *[QuorumError].
var ErrTicketGone = errors.New("fencedlock: ticket gone")

// TicketGoneError says for which resource a [Ticket] is no longer valid. It matches
// [ErrTicketGone].
type TicketGoneError struct {
	// Resource names a lock that the ticket no longer holds.
	Resource string
}

func (e *TicketGoneError) Error() string {
	return fmt.Sprintf("fencedlock: the ticket for %q is gone: used, expired, released by force or lost", e.Resource)
}

// Is makes errors.Is(e, ErrTicketGone) true.
func (e *TicketGoneError) Is(target error) bool { return target == ErrTicketGone }

// Accept takes over a lock that was passed on with [Lock.HandOver]. It gets a higher fence, and
// claims that fence at every store. From then on the stores refuse the sender. Accept never waits
// for a holder, but waits through an outage as [Locker.Acquire] does, and calls the same hooks.
// opts may be nil; the sender's options do not carry over.
//
// A ticket works once: of several receivers at most one succeeds, and the others get
// [ErrTicketGone]. That error does not say whether the work was done. Job queue workers should call
// [Locker.DoTicket] instead, which handles retries and duplicate messages.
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

// AcceptMany is like [Locker.Accept], but the ticket may cover any number of resources. It takes
// all of their locks or none: if one lock is gone, it releases the others.
//
// Receivers with the same ticket race for its first resource, in sorted order. The winner takes the
// remaining locks. A loser gives the winner Options.TTL to finish, and then releases any locks that
// are left over, in the background.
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

// AcceptDo takes the lock that was handed over with t, calls fn, and releases the lock. It combines
// [Locker.Accept] and [Locker.Do]. fn may pass the lock on with [HandOver]. The context of fn ends
// when the call returns.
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

// AcceptDoMany takes the locks that were handed over with t, calls fn, and releases the locks. It
// combines [Locker.AcceptMany] and [Locker.DoMany]. The context of fn ends when the call returns.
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

// Discard cancels a hand-over and unlocks its resources. Call it for a ticket that will not be
// used, such as one that could not be sent. It does not contact the stores and, like
// [Lock.Release], works even if ctx has ended.
//
// The result is:
//
//   - nil if Discard has freed all of the locks. No receiver has taken any of them, and none will.
//   - [ErrTicketGone] if one of the locks was gone. Discard still frees the rest, so a receiver that
//     is taking them fails.
//   - [ErrUnavailable] in an outage. Discard keeps trying in the background until the ticket expires
//     or the Locker is closed.
//   - the same error as from [Locker.AcceptMany] if the ticket is invalid for this Locker.
//
// Discard cannot cancel a running [Locker.DoTicket]: it returns ErrTicketGone and frees nothing. If
// that job later fails, the ticket becomes valid again, and the resources stay locked.
func (l *Locker) Discard(ctx context.Context, t Ticket) error {
	if err := checkContext(ctx); err != nil {
		return err
	}
	return l.discard(ctx, t, MaxTTL, nil)
}

// discard takes the locks from t and releases them. ttl is an upper bound on t's lifetime. d is the
// DoTicket call whose HandOver failed to send t, or nil.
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
	// This releases the locks, unless d's job can still be retried with its own ticket.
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
	if err == nil && mode != noWait {
		err = l.checkReentry(ctx, f.Resources...)
	}
	if err != nil {
		return nil, err
	}
	a.ticketTTL = MaxTTL // a ticket does not encode its expiry
	a.takeFrom(f)
	return a, nil
}

// takeFrom turns the acquire requests into transfers: Redis is to give us the locks that were
// handed over with t, with higher fences.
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
		case ticket.MayHaveWinner(l.inspectOnce(ctx, first[0].req.Keys)[0]):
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

// releaseTicketLocks releases, in the background, the handed-over locks that this call did not
// manage to take.
func (a *acquisition) releaseTicketLocks(members []*member) {
	a.locker.orphans.Submit(&a.releases, a.ticketOrphans(members)...)
}

// ticketOrphans builds release requests for the handed-over locks that this call has not taken.
func (a *acquisition) ticketOrphans(members []*member) []cleanup.Orphan {
	var orphans []cleanup.Orphan
	for _, m := range filter(members, func(m *member) bool { return !m.isGranted() }) {
		req := backend.ReleaseRequest{LockRef: backend.LockRef{Owner: *m.req.From}, TTL: a.ticketTTL, Foreign: true}
		orphans = append(orphans, cleanup.Orphan{Resource: m.lock.fence.Resource, Request: req, Answered: true})
	}
	return orphans
}
