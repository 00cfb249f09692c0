package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
	"unique"

	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedstore"
)

// HandOver ends the lock in this process, and returns a ticket with which one other process can
// take it: see [Locker.AcceptDo]. The resource is never free in between, and its waiters keep their
// order. It stays locked until the ticket is accepted or discarded, or for validFor, which is from
// [MinTTL] to [MaxTTL] and is never renewed. Close does not end a ticket.
//
// The lock's contexts end first, as in [Lock.Release], so send the ticket with another context. If
// that fails, call [Locker.Discard]. A later Release returns nil and sends nothing; KeepFor does not
// apply. The stores accept the lock's fence until the receiver has claimed a higher one.
//
// The lock stays as it was after an [ErrInvalidArgument], after the [ErrConfig] for Options.Legacy,
// and if ctx had already ended. After any other error it is released: [ErrReleased], a *[LostError],
// [ErrUnavailable] after up to four tries, [ErrNotReplicated], [ErrConfig]. If the error also matches
// [fencedstore.ErrUnknownOutcome], the resource may stay locked for validFor.
func (k *Lock) HandOver(ctx context.Context, validFor time.Duration) (Ticket, error) {
	if err := k.check(); err != nil {
		return Ticket{}, err
	}
	return k.locker.handOver(ctx, validFor, k)
}

// HandOver is [Lock.HandOver] for the set: one ticket covers all locks, for [Locker.AcceptDoMany].
// If any lock was lost, the others are released. A set whose ticket would be longer than [MaxTicket]
// is an [ErrInvalidArgument].
func (s *LockSet) HandOver(ctx context.Context, validFor time.Duration) (Ticket, error) {
	if err := s.check(); err != nil {
		return Ticket{}, err
	}
	return s.locks[0].locker.handOver(ctx, validFor, s.locks...)
}

// HandOver is [Lock.HandOver] for the function of [Locker.Do] or a variant. It hands over the
// innermost lock or set of ctx, which ends ctx, and calls send to deliver the ticket. If send fails or
// panics, the ticket is discarded. HandOver returns the error of the hand-over or of send, joined with
// that of [Locker.Discard]: an [ErrTicketGone] then says that the ticket may have arrived after all.
//
// send gets a context with the values and the deadline of ctx but without fences, which lasts for
// validFor at most. A ctx without a lock is an [ErrInvalidArgument].
func HandOver(ctx context.Context, validFor time.Duration, send func(ctx context.Context, t Ticket) error) (err error) {
	locks := innermostLocks(ctx)
	switch {
	case send == nil:
		return invalid("send", "is nil")
	case len(locks) == 0:
		return invalid("ctx", "carries no lock; pass the context that Do gives its function")
	}
	l := locks[0].locker
	t, err := l.handOver(ctx, validFor, locks...)
	if err != nil {
		return err
	}
	if end, ok := ctx.Deadline(); ok {
		validFor = min(validFor, time.Until(end))
	}
	ctx, cancel := context.WithTimeout(fencedstore.WithoutFences(context.WithoutCancel(ctx)), validFor)
	defer cancel()
	defer func() {
		if err != nil {
			if failure := l.Discard(ctx, t); failure != nil {
				err = fmt.Errorf("%w; %w", err, failure)
			}
		}
	}()
	err = errNotReturned // stays if send panics
	return send(ctx, t)
}

// innermostLocks returns the lock or the whole set that ctx works under, or nil.
func innermostLocks(ctx context.Context) []*Lock {
	f, _ := fencedstore.FromContext(ctx)
	own, ok := fencedstore.LeaseOf(ctx, f).(lockLease)
	switch {
	case !ok:
		return nil
	case own.lock.set != nil:
		return own.lock.set.locks
	}
	return []*Lock{own.lock}
}

func (l *Locker) handOver(ctx context.Context, validFor time.Duration, locks ...*Lock) (Ticket, error) {
	first := locks[0]
	if err := cmp.Or(checkContext(ctx), checkTTL("validFor", validFor), l.checkNoLegacy("hand over", first.fence.Resource)); err != nil {
		return Ticket{}, err
	}
	h := &handOver{locker: l, locks: locks, validFor: validFor.Truncate(time.Millisecond)}
	h.ticket = ticketFields{prefixHash: hashPrefix(l.opts.Prefix), holder: fencedstore.NewHolder()}
	for _, k := range locks {
		h.ticket.resources = append(h.ticket.resources, k.fence.Resource)
	}
	if size := len(h.ticket.encode()); size > MaxTicket {
		return Ticket{}, invalid("set", fmt.Sprintf("needs a ticket of %d bytes, at most %d are allowed", size, MaxTicket))
	}
	if ctx.Err() != nil && (&LockSet{locks}).Err() == nil {
		return Ticket{}, joinErrors("hand over", first.fence.Resource, contextError(ctx))
	}
	if err := h.run(context.WithoutCancel(ctx)); err != nil { // ctx may be the lock's own, which is about to end
		return Ticket{}, err
	}
	return Ticket{unique.Make(h.ticket.encode())}, nil
}

// checkNoLegacy refuses tickets beside a legacy key, whose value derives from the holder.
func (l *Locker) checkNoLegacy(op, resource string) error {
	if l.legacy != nil {
		return &ConfigError{Op: op, Resource: resource, Need: "tickets need a Locker without Options.Legacy"}
	}
	return nil
}

// handOver is the state of one call that passes locks to a ticket.
type handOver struct {
	locker   *Locker
	locks    []*Lock
	validFor time.Duration
	ticket   ticketFields
	members  []*acquisition // the ticket's, one for each lock; their leases never start
}

// run takes the place of the locks' first release, and calls its hooks.
func (h *handOver) run(ctx context.Context) (err error) {
	if !h.begin() {
		return (&LockSet{h.locks}).Err()
	}
	err = errNotReturned // stays after a panic
	defer func() { err = h.finish(ctx, err) }()
	for _, k := range h.locks {
		if lost := k.Err(); errors.Is(lost, ErrLost) {
			return lost
		}
	}
	for _, k := range h.locks {
		h.members = append(h.members, h.newMember(k))
	}
	failed, err := h.locker.pass(ctx, h.members, func(a *acquisition) error {
		h.ticket.fenceID = max(h.ticket.fenceID, a.reply.Grant.FenceID)
		return nil
	})
	if errors.Is(err, ErrTicketGone) {
		return h.locks[slices.Index(h.members, failed)].lease.LossError(failed.reply.Status)
	}
	return err
}

// begin ends the leases, and keeps releases waiting until finish. It returns false if a release has begun.
func (h *handOver) begin() bool {
	first := h.locks[0]
	if first.releaseMu.Lock(); first.releaseState != releaseNotStarted {
		first.releaseMu.Unlock()
		return false
	}
	for _, k := range h.locks {
		k.releaseState = releaseStarted
		k.lease.DropKeep()
		_ = k.lease.Release(ErrReleased)
		h.locker.waiters.Forget(k.lease) // so that no release passes the lock to a local waiter
	}
	return true
}

func (h *handOver) newMember(k *Lock) *acquisition {
	t := terms{Terms: lease.Terms{TTL: h.validFor}, label: "ticket of " + k.label}
	a := h.locker.newAcquisition(k.parent, k.fence.Resource, t, noWait)
	a.op, a.req.Holder, a.req.MinFence = "hand over", h.ticket.holder, k.fence.ID+1
	a.req.From = new(k.lease.Ref().Owner) // during local turns, Redis does not know the fence's holder
	a.lock.unreported = true
	a.lock.lease.SetOwner(a.req.Owner)
	return a
}

// finish frees the resources after an error, whether the sender or the ticket has them. It returns
// the caller's error.
func (h *handOver) finish(ctx context.Context, err error) error {
	all := make([]releasing, len(h.locks))
	for i, k := range h.locks {
		all[i].lock = k
		switch {
		case err == nil:
			k.releaseState = releaseDone
			if k.lateAcquire != nil {
				h.locker.orphans.Recheck(*k.lateAcquire, 0)
			}
		case h.members != nil && h.members[i].maybeGranted:
			k.releaseState = releaseUncertain
		}
	}
	h.locks[0].releaseMu.Unlock()
	if err != nil {
		err = h.abort(ctx, all, err)
	}
	lost, _ := errors.AsType[*LostError](err)
	for _, r := range all {
		if lost != nil && lost.Fence == r.lock.fence {
			r.err = lost
		}
		r.lock.events().released(r.err)
	}
	return err
}

// abort releases the sender's locks before the ticket's, so that no late request can make a ticket.
func (h *handOver) abort(ctx context.Context, all []releasing, err error) error {
	l := h.locker
	l.releaseOnce(ctx, all)
	if lost, ok := errors.AsType[*LostError](err); ok {
		for _, r := range all {
			if r.foundLoss && r.lock.fence == lost.Fence {
				err = r.err // which knows of a forced release
			}
		}
	}
	s := &setAcquisition{locker: l}
	s.abandon(h.members)
	patience := l.opts.CommandTimeout
	if errors.Is(err, ErrUnavailable) {
		patience = cleanup.Grace
	}
	if left := s.releases.Wait(patience, nil); left != nil {
		return joinErrors("hand over", left.Resource, err, fmt.Errorf("it may be locked for %v now: %w", h.validFor, fencedstore.ErrUnknownOutcome))
	}
	return err
}
