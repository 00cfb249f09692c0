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
	"github.com/fenced-go/fenced/internal/shorten"
)

// ErrTicketGone says that a [Ticket] has expired, or was already accepted, discarded, released by
// force, or lost by Redis.
var ErrTicketGone = errors.New("fencedlock: ticket gone")

// TicketGoneError has the details of an [ErrTicketGone].
type TicketGoneError struct {
	// Resource names a lock that the ticket no longer holds.
	Resource string
}

func (e *TicketGoneError) Error() string {
	return fmt.Sprintf("fencedlock: the ticket for %q is gone: used, expired, released by force or lost", shorten.Text(e.Resource))
}

// Is makes errors.Is(e, ErrTicketGone) true.
func (e *TicketGoneError) Is(target error) bool { return target == ErrTicketGone }

// Accept is like [Locker.Acquire], but takes over the lock of a ticket, with a higher fence. It
// never waits for a holder. The sender's options do not carry over. A job queue's worker should
// call [Locker.DoTicket] instead, which handles retries and duplicate messages.
//
// A ticket works once: of several receivers at most one succeeds, and the others get
// [ErrTicketGone]. That error does not say whether the work was done.
//
// Accept returns [ErrInvalidArgument] for a ticket for several resources, or one made under another
// Options.Prefix. That error, like the ErrConfig of [Legacy], leaves the ticket as it is. After
// other errors, such as a failed claim, the ticket may be used up.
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

// AcceptMany is like [Locker.Accept], but the ticket may cover any number of resources. If one lock
// is gone, it releases the others. A receiver that loses a race for the ticket gives the winner
// Options.TTL to finish, and then releases any leftover locks in the background.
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

// AcceptDo is like [Locker.Do], but takes the lock as [Locker.Accept] does.
func (l *Locker) AcceptDo(ctx context.Context, t Ticket, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	k, err := l.Accept(ctx, t, opts)
	if err != nil {
		return notRun(ctx, err)
	}
	return k.work(ctx, fn).errOfDo(ctx, waitForLock)
}

// AcceptDoMany is like [Locker.DoMany], but takes the locks as [Locker.AcceptMany] does.
func (l *Locker) AcceptDoMany(ctx context.Context, t Ticket, opts *AcquireOptions, fn func(ctx context.Context, fences []fencedstore.Fence) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	set, err := l.AcceptMany(ctx, t, opts)
	if err != nil {
		return notRun(ctx, err)
	}
	return set.work(ctx, fn).errOfDo(ctx, waitForLock)
}

// Discard cancels a hand-over and unlocks its resources. It does not contact the stores, and works
// even if ctx has ended. It returns:
//
//   - nil if it has freed all of the locks. No receiver has taken any of them, and none will.
//   - [ErrTicketGone] if one of the locks was gone. Discard still frees the rest, so a receiver
//     that is taking them fails.
//   - [ErrUnavailable] in an outage. Discard keeps trying in the background until the ticket
//     expires or the Locker is closed.
//   - the error of [Locker.AcceptMany] if the ticket is invalid for this Locker.
//
// During a [Locker.DoTicket], Discard returns ErrTicketGone and frees nothing. If that job later
// fails, the ticket becomes valid again.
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
		return nil, invalid("ticket", fmt.Sprintf("was made under another Options.Prefix than %q", shorten.Text(l.opts.Prefix)))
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
		req := backend.ReleaseRequest{Owner: *m.req.From, TTL: a.ticketTTL, Foreign: true}
		orphans = append(orphans, cleanup.Orphan{Resource: m.lock.fence.Resource, Request: req, Answered: true})
	}
	return orphans
}
