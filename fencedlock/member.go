package fencedlock

import (
	"cmp"
	"slices"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/footprint"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedstore"
)

// member is one resource of an acquisition, under one holder. One goroutine uses it at a time.
type member struct {
	locker *Locker
	lock   *Lock
	index  int // in its acquisition
	mode   waitMode
	op     string // names the call in errors

	req      backend.AcquireRequest
	reply    backend.AcquireReply // to the last request
	failure  error                // of the last request
	attempts int

	footprint   footprint.State
	unanswered  int        // requests that may still reach Redis
	hasLegacy   bool       // the legacy key is held too
	unconfirmed bool       // granted before a wait, and not renewed since
	contended   bool       // the resource was found held
	lastHeld    *HeldError // nil if the holder is not known
}

func (l *Locker) newMember(o observer, resource string, t terms, mode waitMode) member {
	owner := backend.NewOwner(l.opts.Prefix, resource)
	owner.Label = t.label
	owner.Session = l.backend.NewSession()
	owner.CounterTTL = l.opts.CounterTTL
	state := &lockState{locker: l, fence: fencedstore.Fence{Resource: resource, Holder: owner.Holder}, label: t.label, stores: t.stores, observer: o}
	state.own = Lock{state}
	k := &state.own
	k.leaseValue = *l.leases.NewLease(owner, t.Terms, k.events())
	k.lease = &k.leaseValue
	return member{locker: l, lock: k, mode: mode, op: "acquire", req: backend.AcquireRequest{Owner: owner, TTL: t.TTL}}
}

// replacement returns a member that continues the work of m on resource. The new member has its own
// holder, so a late release of m cannot remove its lock.
func (m *member) replacement(resource string) *member {
	k := m.lock
	next := m.locker.newMember(k.observer, resource, terms{Terms: k.lease.Terms(), label: k.label, stores: k.stores}, m.mode)
	next.index = m.index
	next.attempts = m.attempts
	next.contended = m.contended
	return &next
}

func (m *member) events() events { return m.lock.events() }

// isGranted reports whether the lease has started.
func (m *member) isGranted() bool { return m.footprint == footprint.Locked }

// isMissing reports whether the lock or its legacy key has yet to be requested.
func (m *member) isMissing() bool {
	if !m.isGranted() {
		return true
	}
	return m.locker.legacy != nil && !m.hasLegacy && m.lock.Err() == nil
}

// enqueue makes the next request one for a place in the queue.
func (m *member) enqueue(waker string) {
	m.req.Entry = m.req.Entry.Update(waker, m.req.TTL)
	m.footprint.Apply(footprint.OnEnqueue)
}

// record notes the result of a request.
func (m *member) record(reply backend.AcquireReply, failure error) {
	m.reply = reply
	m.failure = failure
	if reply.Status == backend.Granted || backend.MaybeApplied(failure) {
		m.footprint.Apply(footprint.OnDoubt)
	}
	transient := backend.IsTransient(failure)
	if !transient || backend.Starting(failure) {
		m.locker.everAnswered.Store(true)
	}
	if transient && backend.MaybeApplied(failure) {
		m.unanswered++
	}
}

// applyReply acts on a reply: it starts the lease, or returns a *HeldError.
func (m *member) applyReply() error {
	if m.reply.Status == backend.Granted {
		return m.start()
	}
	m.footprint.Apply(footprint.OnRefusal)
	m.setHeld(m.reply.Current)
	return m.lastHeld
}

// start starts the lease that the reply grants.
func (m *member) start() error {
	k := m.lock
	if m.unanswered > 0 && k.lateAcquire == nil {
		k.lateAcquire = new(m.orphan())
	}
	if !k.lease.Start(m.reply.Grant, lease.Validity{Start: m.reply.SentAt, TTL: m.req.TTL}) {
		return cmp.Or(k.lease.Err(), ErrClosed)
	}
	k.fence.ID = m.reply.Grant.FenceID
	m.req.Entry = nil
	m.lastHeld = nil
	m.footprint.Apply(footprint.OnStart)
	return nil
}

// setHeld records who is in the way, and calls the Contended hook the first time.
func (m *member) setHeld(by backend.LockInfo) {
	m.setHeldError(&HeldError{Resource: m.lock.fence.Resource, Label: by.Label, TTL: by.TTL, FenceID: by.FenceID, Kept: by.Kept})
}

func (m *member) setHeldError(held *HeldError) {
	m.lastHeld = held
	if !m.contended {
		m.contended = true
		m.events().contended(m.lastHeld)
	}
}

// isHeld reports whether err is the refusal that try returns, and not one that a store or a
// context's cause wraps.
func (m *member) isHeld(err error) bool {
	return m.lastHeld != nil && err == error(m.lastHeld) //nolint:errorlint // see above
}

// orphan describes what Redis may have of this acquire.
func (m *member) orphan() cleanup.Orphan {
	req := backend.ReleaseRequest{LockRef: m.lock.lease.Ref(), TTL: m.req.TTL, Entry: m.req.Entry}
	if late := m.lock.lateAcquire; late != nil {
		req.Entry = late.Request.Entry // a late request would queue again
	}
	answered := m.unanswered == 0
	repeated := m.attempts > 1 || req.Holder != m.lock.fence.Holder
	return cleanup.Orphan{Resource: m.lock.fence.Resource, Request: req, Answered: answered, Duplicated: repeated && !answered}
}

// abandon ends the leases of members, and has Redis drop whatever it may have of them. It does not
// wait: receipt tells when the locks are released.
func (l *Locker) abandon(receipt *cleanup.Receipt, members []*member) {
	var locked []cleanup.Orphan
	for _, m := range members {
		_ = m.lock.lease.Release(ErrReleased)
		if m.footprint.MayHaveLock() {
			locked = append(locked, m.orphan())
			continue
		}
		if m.footprint == footprint.Queued {
			l.orphans.Release(m.orphan())
		}
		if m.unanswered > 0 {
			l.orphans.Recheck(m.orphan(), 0)
		}
	}
	l.orphans.Submit(receipt, locked...)
	for _, m := range members {
		if m.isGranted() {
			l.waiters.Forget(m.lock.lease)
		}
	}
}

func (m *member) joinErrors(errs ...error) error {
	return joinErrors(m.op, m.lock.fence.Resource, errs...)
}

// publicError converts the error of a backend call, which may be nil.
func (m *member) publicError(err error) error { return publicError(m.op, m.lock.fence.Resource, err) }

func appendLeases(leases []*lease.Lease, members []*member) []*lease.Lease {
	for _, m := range members {
		leases = append(leases, m.lock.lease)
	}
	return leases
}

// filter returns the members for which keep is true. It does not allocate if those are all.
func filter(members []*member, keep func(*member) bool) []*member {
	first := slices.IndexFunc(members, func(m *member) bool { return !keep(m) })
	if first < 0 {
		return members
	}
	kept := slices.Clip(members[:first])
	for _, m := range members[first+1:] {
		if keep(m) {
			kept = append(kept, m)
		}
	}
	return kept
}
