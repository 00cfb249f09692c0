package fencedlock

import (
	"cmp"
	"context"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedstore"
)

// acquisition is one resource of a setAcquisition. One goroutine uses it at a time.
type acquisition struct {
	locker *Locker
	lock   *Lock
	mode   waitMode
	op     string // names the call in errors
	req    backend.AcquireRequest

	reply   backend.AcquireReply // to the last request
	failure error                // of the last request

	attempts     int
	unanswered   int        // requests that may still reach Redis
	maybeGranted bool       // Redis may have the lock, so a failure must release it
	granted      bool       // the lease has started
	hasLegacy    bool       // the legacy key is held too
	unconfirmed  bool       // granted before a wait, and not renewed since
	contended    bool       // the resource was found held
	lastHeld     *HeldError // nil if the holder is not known
}

func (l *Locker) newAcquisition(ctx context.Context, resource string, t terms, mode waitMode) *acquisition {
	owner := backend.NewOwner(l.opts.Prefix, resource)
	owner.Label, owner.Session, owner.CounterTTL = t.label, l.backend.NewSession(), l.opts.CounterTTL
	k := &Lock{locker: l, fence: fencedstore.Fence{Resource: resource, Holder: owner.Holder}, label: t.label, stores: t.stores, parent: ctx}
	k.lease = l.leases.NewLease(owner, t.Terms, k.events())
	return &acquisition{locker: l, lock: k, mode: mode, op: "acquire", req: backend.AcquireRequest{Owner: owner, TTL: t.TTL}}
}

// restart continues an abandoned acquisition with a new holder.
func (a *acquisition) restart() {
	k := a.lock
	next := a.locker.newAcquisition(k.parent, k.fence.Resource, a.terms(), a.mode)
	next.attempts, next.contended = a.attempts, a.contended
	*a = *next
}

// isMissing reports whether the lock or its legacy key has yet to be requested.
func (a *acquisition) isMissing() bool {
	return !a.granted || a.locker.legacy != nil && !a.hasLegacy && a.lock.Err() == nil
}

// setHeld records who is in the way, and calls the Contended hook the first time.
func (a *acquisition) setHeld(by backend.LockInfo) {
	a.setHeldError(heldBy(a.lock.fence.Resource, by))
}

func (a *acquisition) setHeldError(held *HeldError) {
	a.lastHeld = held
	if !a.contended {
		a.contended = true
		a.lock.events().contended(a.lastHeld)
	}
}

// isHeld reports whether err is the refusal that try returns, and not one that a store or a
// context's cause wraps.
func (a *acquisition) isHeld(err error) bool {
	return a.lastHeld != nil && err == error(a.lastHeld) //nolint:errorlint // see above
}

// start starts the lease of a granted lock.
func (a *acquisition) start(reply backend.AcquireReply) error {
	k := a.lock
	if a.unanswered > 0 && k.lateAcquire == nil {
		k.lateAcquire = new(a.orphan())
	}
	if !k.lease.Start(reply.Grant, lease.Validity{Start: reply.SentAt, TTL: a.req.TTL}) {
		return cmp.Or(k.lease.Err(), ErrClosed)
	}
	k.fence.ID, a.req.Entry = reply.Grant.FenceID, nil
	a.granted, a.lastHeld = true, nil
	return nil
}

// orphan describes what Redis may have of this acquire.
func (a *acquisition) orphan() cleanup.Orphan {
	req := backend.ReleaseRequest{LockRef: a.lock.lease.Ref(), TTL: a.req.TTL, Entry: a.req.Entry}
	if late := a.lock.lateAcquire; late != nil {
		req.Entry = late.Request.Entry // a late request would queue again
	}
	return cleanup.Orphan{
		Resource: a.lock.fence.Resource, Request: req,
		Answered: a.unanswered == 0, Duplicated: a.unanswered > 0 && (a.attempts > 1 || req.Holder != a.lock.fence.Holder),
	}
}

// abandon ends the lease, and leaves the queue. It returns true if the lock itself may have to
// be released; the caller does that.
func (a *acquisition) abandon() (locked bool) {
	_ = a.lock.lease.Release(ErrReleased)
	if a.maybeGranted {
		return true
	}
	if a.req.Entry != nil {
		a.locker.orphans.Release(a.orphan())
	}
	if a.unanswered > 0 {
		a.locker.orphans.Recheck(a.orphan(), 0)
	}
	return false
}

func (a *acquisition) join(errs ...error) error {
	return joinErrors(a.op, a.lock.fence.Resource, errs...)
}
