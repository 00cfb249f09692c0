package fencedlock

import (
	"cmp"
	"context"
	"fmt"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
	"github.com/fenced-go/fenced/fencedstore"
)

// acquisition is the state of one acquire, up to its success or clean-up. One goroutine
// uses it at a time.
type acquisition struct {
	locker *Locker
	lock   *Lock
	mode   waitMode
	req    backend.AcquireRequest

	attempts     int
	unanswered   int        // requests that may still reach Redis
	maybeGranted bool       // Redis may have the lock, so a failure must release it
	contended    bool       // the resource was found held
	lastHeld     *HeldError // nil if the holder is not known
	finished     bool       // the caller has the lock, or abort has run
}

// newAcquisition checks the arguments and sends nothing.
func (l *Locker) newAcquisition(ctx context.Context, resource string, opts *AcquireOptions, mode waitMode) (acquisition, error) {
	t, err := l.opts.terms(opts)
	if err == nil {
		err = l.checkCall(ctx, "acquire", resource)
	}
	if err != nil {
		return acquisition{}, err
	}
	if limit := l.backend.Capabilities().MaxTTL; limit > 0 && t.TTL > limit {
		return acquisition{}, invalid("AcquireOptions.TTL", fmt.Sprintf(
			"is %v, above the %v of Options.TTL, for which a node that restarts does not vote", t.TTL, limit))
	}
	owner := backend.NewOwner(l.opts.Prefix, resource)
	owner.Label, owner.Session = t.label, l.backend.NewSession()
	k := &Lock{locker: l, fence: fencedstore.Fence{Resource: resource, Holder: owner.Holder}, label: t.label, stores: t.stores, parent: ctx}
	k.lease = l.leases.NewLease(owner, t.Terms, k.events())
	return acquisition{locker: l, lock: k, mode: mode, req: backend.AcquireRequest{Owner: owner, TTL: t.TTL}}, nil
}

// setHeld records who is in the way, and calls the Contended hook the first time.
func (a *acquisition) setHeld(by backend.LockInfo) {
	a.setHeldError(&HeldError{Resource: a.lock.fence.Resource, Label: by.Label, TTL: by.TTL, FenceID: by.FenceID, Kept: by.Kept})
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
	return nil
}

// passPlace leaves the queue entry, and a lock that may have been granted to it, to the next
// local waiter if there is one.
func (a *acquisition) passPlace(w *waitqueue.Waiter) {
	orphans, o := a.locker.orphans, a.orphan()
	p := &waitqueue.Place{Request: a.req, Unanswered: a.unanswered}
	p.Release = func() {
		orphans.Release(o)
		if p.Unanswered > 0 {
			orphans.Recheck(o, 0)
		}
	}
	if w.PassPlace(p) {
		a.req.Entry, a.maybeGranted = nil, false
	}
}

// takePlace continues where the previous head gave up, if it did.
func (a *acquisition) takePlace(w *waitqueue.Waiter) {
	p := w.TakePlace()
	if p == nil {
		return
	}
	if a.unanswered > 0 {
		a.locker.orphans.Recheck(a.orphan(), 0)
	}
	p.Request.TTL = a.req.TTL
	a.req, a.unanswered, a.maybeGranted = p.Request, p.Unanswered, p.Unanswered > 0
	a.lock.lease.SetOwner(a.req.Owner)
}

// orphan describes what Redis may have of this acquire.
func (a *acquisition) orphan() cleanup.Orphan {
	req := backend.ReleaseRequest{LockRef: a.lock.lease.Ref(), TTL: a.req.TTL, Entry: a.req.Entry}
	if late := a.lock.lateAcquire; late != nil {
		req.Entry = late.Request.Entry // a late request would queue again
	}
	return cleanup.Orphan{Resource: a.lock.fence.Resource, Request: req, Duplicated: a.unanswered > 0 && (a.attempts > 1 || req.Holder != a.lock.fence.Holder)}
}

// abort gives back whatever the acquire may have taken, and returns the caller's error.
func (a *acquisition) abort(ctx context.Context, err error) error {
	l := a.locker
	a.finished = true
	if a.isHeld(err) && a.req.Entry == nil {
		if a.unanswered > 0 {
			l.orphans.Recheck(a.orphan(), 0)
		}
		return err
	}
	_ = a.lock.lease.Release(ErrReleased)
	defer l.waiters.Forget(a.lock.lease)
	errs := []error{err}
	if ctx.Err() != nil && !matchesContext(ctx, err) {
		errs = []error{contextError(ctx), err}
	}
	if ctx.Err() != nil && a.lastHeld != nil {
		errs = append(errs, a.lastHeld)
	}
	if a.req.Entry != nil && !a.maybeGranted {
		l.orphans.Release(a.orphan())
	}
	if a.maybeGranted && !l.orphans.ReleaseAndWait(a.orphan()) {
		errs = append(errs, fmt.Errorf("it may be locked for %v now: %w", a.req.TTL, fencedstore.ErrUnknownOutcome))
	}
	if len(errs) == 1 {
		return err
	}
	return a.join(errs...)
}

// releaseOnPanic is deferred. If a hook or a store panics or ends the goroutine, the caller
// has no lock to release.
func (a *acquisition) releaseOnPanic() {
	if a.finished {
		return
	}
	a.maybeGranted = true
	_ = a.abort(context.Background(), nil)
	a.lock.events().released(nil)
}

func (a *acquisition) join(errs ...error) error {
	return joinErrors("acquire", a.lock.fence.Resource, errs...)
}
