package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedstore"
)

// ErrTicketGone says that a ticket has no lock any more: it was accepted or discarded, it has
// expired, an operator has forced its release, or Redis has lost it. For details, use errors.As
// with *[TicketGoneError].
var ErrTicketGone = errors.New("fencedlock: ticket gone")

// TicketGoneError is an [ErrTicketGone].
type TicketGoneError struct {
	// Resource is one whose lock the ticket does not have.
	Resource string
}

func (e *TicketGoneError) Error() string {
	return fmt.Sprintf("fencedlock: the ticket for %q is gone: used, expired, released by force or lost", e.Resource)
}

// Is makes errors.Is(e, ErrTicketGone) true.
func (e *TicketGoneError) Is(target error) bool { return target == ErrTicketGone }

// Accept takes the lock of a ticket from [Lock.HandOver], with a higher fence, and has every store
// claim it. From then on the stores refuse the sender. It never waits for a holder, but waits
// through an outage as [Locker.Acquire] does, and calls the same hooks. opts may be nil; nothing of
// the sender's options applies.
//
// A ticket works once: of several receivers at most one succeeds, and the others get
// [ErrTicketGone]. That error does not say whether the work was done. A worker should then call
// [Locker.TryDo], and skip what is done already. It should not wait for the lock: the holder may be a
// later ticket in the worker's own queue.
//
// An Accept that fails for another reason, such as a store's claim, releases
// what it has taken, and so may use the ticket up.
//
// The zero Ticket, a ticket for several resources and one made under another Options.Prefix are an
// [ErrInvalidArgument], and Options.Legacy is an [ErrConfig]. These errors leave the ticket as it is.
// Other errors are those of Acquire.
func (l *Locker) Accept(ctx context.Context, t Ticket, opts *AcquireOptions) (*Lock, error) {
	s, err := l.newAcceptance(ctx, t, opts, waitForLock)
	if err != nil {
		return nil, err
	}
	if len(s.members) > 1 {
		return nil, invalid("ticket", fmt.Sprintf("is for %d resources; use AcceptMany or AcceptDoMany", len(s.members)))
	}
	if err := s.run(ctx); err != nil {
		return nil, err
	}
	return s.members[0].lock, nil
}

// AcceptMany is [Locker.Accept] for a ticket with any number of resources: it returns with all of
// them, or with none. If one of the locks is gone, it releases the others.
//
// Receivers compete for the name that sorts first. If somebody holds that name, it may be a receiver
// who is still taking the others. They are then released only after Options.TTL, in the background.
func (l *Locker) AcceptMany(ctx context.Context, t Ticket, opts *AcquireOptions) (*LockSet, error) {
	s, err := l.newAcceptance(ctx, t, opts, waitForLock)
	if err == nil {
		err = s.run(ctx)
	}
	if err != nil {
		return nil, err
	}
	return s.lockSet(), nil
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
	done := l.workUnder(ctx, k, k, func(ctx context.Context) error { return fn(ctx, k.fence) })
	return done.err()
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
	done := l.workUnder(ctx, set, set.locks[0], func(ctx context.Context) error { return fn(ctx, set.Fences()) })
	return done.err()
}

// Discard frees the resources of a ticket that is not needed, such as one that could not be sent. No
// store claims. Like [Lock.Release], it works even if ctx has ended.
//
// It returns nil if no receiver got the ticket or ever will, and an [ErrTicketGone] if any of the
// ticket's locks is gone. It frees the others all the same, so a receiver that is still taking them fails.
// After an [ErrUnavailable], it keeps trying in the background for Options.TTL. It refuses the same
// tickets as [Locker.AcceptMany].
func (l *Locker) Discard(ctx context.Context, t Ticket) error {
	if err := checkContext(ctx); err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx)
	s, err := l.newAcceptance(ctx, t, &AcquireOptions{Stores: []fencedstore.Claimer{}}, noWait)
	if err != nil {
		return err
	}
	defer s.releaseOnPanic()
	for _, a := range s.members {
		a.op = "discard the ticket for"
	}
	if failed, err := s.takeTicket(ctx); err != nil {
		return s.abort(ctx, failed, err)
	}
	s.finished = true
	return s.lockSet().Release(ctx)
}

// newAcceptance checks the arguments, and takes no lock.
func (l *Locker) newAcceptance(ctx context.Context, t Ticket, opts *AcquireOptions, mode waitMode) (*setAcquisition, error) {
	f, err := decodeTicket(t.Text())
	if err != nil {
		return nil, err
	}
	if f.prefixHash != hashPrefix(l.opts.Prefix) {
		return nil, invalid("ticket", fmt.Sprintf("was made under another Options.Prefix than %q", l.opts.Prefix))
	}
	if err := l.checkNoLegacy("accept", f.resources[0]); err != nil {
		return nil, err
	}
	s, err := l.newSetAcquisition(ctx, f.resources, opts, mode)
	if err != nil {
		return nil, err
	}
	for _, a := range s.members {
		from := a.req.Owner
		from.Holder, from.Session = f.holder, l.backend.NewSession()
		a.op, a.req.From, a.req.MinFence = "accept", &from, f.fenceID+1
	}
	return s, nil
}

// takeTicket is take for the locks of a ticket. Racing receivers meet at the first resource, and
// only its winner takes the others.
func (s *setAcquisition) takeTicket(ctx context.Context) (*acquisition, error) {
	s.beginStep()
	first, rest := s.members[:1], s.members[1:]
	start := func(a *acquisition) error { return a.start(a.reply) }
	if failed, err := s.locker.pass(ctx, first, start); err != nil {
		switch {
		case s.mode == noWait: // Discard
			s.discard(s.members)
		case len(rest) == 0 || !errors.Is(err, ErrTicketGone):
		case s.mayHaveWinner(ctx):
			s.locker.orphans.ReleaseAfter(s.locker.opts.TTL, ticketOrphans(rest)...)
		default:
			s.discard(rest)
		}
		return failed, err
	}
	if failed, err := s.locker.pass(ctx, rest, start); err != nil {
		s.discard(rest)
		return failed, err
	}
	if slices.ContainsFunc(rest, func(a *acquisition) bool { return a.attempts > 1 }) {
		return s.renew(ctx, s.members) // Redis may have restarted in between, unnoticed by the earlier locks
	}
	return nil, nil
}

// mayHaveWinner reports whether another receiver may have the first resource, or may yet get a
// majority for it. A wrong answer can fail that receiver, but never lets two win.
func (s *setAcquisition) mayHaveWinner(ctx context.Context) bool {
	l, first := s.locker, s.members[0]
	result := l.backend.Inspect(l.requestContext(ctx), []backend.Keys{first.req.Keys})[0]
	undecided := func(n backend.NodeSnapshot) bool {
		return n.Err != nil || n.Reply.Held && strings.HasPrefix(n.Reply.Label, ticketLabel)
	}
	return result.Err != nil || result.Reply.Held || slices.ContainsFunc(result.Reply.Nodes, undecided)
}

// discard releases what the ticket still has of members. It does not wait.
func (s *setAcquisition) discard(members []*acquisition) {
	s.locker.orphans.Submit(&s.releases, ticketOrphans(members)...)
}

// ticketOrphans describes the ticket's locks that members have not taken.
func ticketOrphans(members []*acquisition) []cleanup.Orphan {
	var orphans []cleanup.Orphan
	for _, a := range filter(members, func(a *acquisition) bool { return !a.granted }) {
		req := backend.ReleaseRequest{LockRef: backend.LockRef{Owner: *a.req.From}, TTL: a.req.TTL, Foreign: true}
		orphans = append(orphans, cleanup.Orphan{Resource: a.lock.fence.Resource, Request: req, Answered: true})
	}
	return orphans
}
