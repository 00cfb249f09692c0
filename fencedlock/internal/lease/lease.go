// Package lease tracks how long locks are valid, renews them in batches, and ends each at the
// instant it runs out.
//
// One mutex, the Scheduler's, guards all its leases. It is never held during a round trip.
// Unexported methods of Lease expect it to be held unless they say otherwise.
package lease

import (
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
)

// Terms are the durations of a Lease. MaxHold and KeepFor may be 0.
type Terms struct {
	TTL, RenewEvery, MaxHold, KeepFor time.Duration
	// FreeAtMaxHold makes the Locker release the lock when MaxHold ends the lease. TTLs are also
	// shortened, so that the lock expires in the backend at about that time.
	FreeAtMaxHold bool
}

// LimitTTL lowers the TTL to about the longest time that the lock can be needed, normally MaxHold.
// The lock then expires on time even if its holder crashes. LimitTTL is a no-op unless
// FreeAtMaxHold is set.
func (t *Terms) LimitTTL() {
	if ttl := t.ttlFor(t.longestHold()); ttl < t.TTL {
		t.TTL = ttl
		t.RenewEvery = min(t.RenewEvery, ttl/3)
	}
}

// ttlFor returns the TTL to request for a lock that is needed for the duration d. That is normally
// t.TTL, but with FreeAtMaxHold it is at most d plus a margin.
func (t *Terms) ttlFor(d time.Duration) time.Duration {
	if !t.FreeAtMaxHold || d >= t.TTL {
		return t.TTL
	}
	margin := 2 * Margin(min(t.TTL, t.longestHold()))
	return min(t.TTL, (d + margin).Truncate(time.Millisecond))
}

// longestHold returns how long the backend must keep a lock if FreeAtMaxHold is set: until both
// MaxHold and KeepFor have elapsed. The minimum, backend.FirstLease, allows for slow replies.
func (t *Terms) longestHold() time.Duration { return max(t.MaxHold, t.KeepFor, backend.FirstLease) }

// Observer receives the events of one Lease.
type Observer interface {
	// LossError builds the error of a lost lease. It is called with Scheduler.mu held.
	LossError(fenceID int64, reason Reason, renewErr error) error
	// Lost is called in the background when the lease is lost, but only if it had reached Held.
	Lost(err error)
	// Renewed and RenewFailed are called in the background after scheduled renewals.
	Renewed(fenceID int64, remaining time.Duration)
	RenewFailed(fenceID int64, err error)
}

// Lease tracks one acquisition of a lock, from the request until the lock is released or lost. It
// is safe for concurrent use.
type Lease struct {
	scheduler *Scheduler
	observer  Observer
	terms     Terms

	state State
	grant backend.Grant
	// ref is the lock as the backend stores it. If the lock was passed on within this process, ref
	// still has the first holder's ID and fence.
	ref      backend.LockRef
	begun    bool // Scheduler.Begin was called
	begunAt  time.Duration
	validity Validity
	// shortened says that a renewal asked for less than the full TTL, because of FreeAtMaxHold. The
	// validity field assumes the full TTL, and so overstates the time left.
	shortened   bool
	keepDropped bool // a release ignores KeepFor
	renewal     renewalState
	end         endState

	timerEntry, readyEntry heapEntry
	queue                  *serverQueue // nil unless a renewal is waiting to be sent
}

// NewLease returns a Pending lease for owner.
func (s *Scheduler) NewLease(owner backend.Owner, terms Terms, observer Observer) *Lease {
	return &Lease{
		scheduler: s, observer: observer, terms: terms, ref: backend.LockRef{Owner: owner},
		timerEntry: notInHeap, readyEntry: notInHeap,
	}
}

// Terms returns the durations given to NewLease, which never change.
func (l *Lease) Terms() Terms { return l.terms }

// Key returns the lock's key, which never changes.
func (l *Lease) Key() string { return l.ref.Keys.Lock }

// State returns the current state. It does not check for expiry, so a lease that has just run out
// may still be Held.
func (l *Lease) State() State {
	l.scheduler.mu.Lock()
	defer l.scheduler.mu.Unlock()
	return l.state
}

// Grant returns the lease's fence ID and the number of fences reserved after it. Both are zero if
// the lease was never granted.
func (l *Lease) Grant() backend.Grant {
	l.scheduler.mu.Lock()
	defer l.scheduler.mu.Unlock()
	return l.grant
}

// Ref returns the lock as the backend stores it.
func (l *Lease) Ref() backend.LockRef {
	l.scheduler.mu.Lock()
	defer l.scheduler.mu.Unlock()
	return l.ref
}

// Age returns the time since Begin.
func (l *Lease) Age() time.Duration {
	l.scheduler.mu.Lock()
	defer l.scheduler.mu.Unlock()
	return l.scheduler.now().Mono - l.begunAt
}

// Start records a grant and schedules its renewal. It returns false if the lease has ended
// or the Scheduler is closed.
func (l *Lease) Start(grant backend.Grant, v Validity) bool {
	l.scheduler.mu.Lock()
	defer l.scheduler.mu.Unlock()
	if l.ref.Legacy.FenceID != 0 {
		// We also hold another lock library's key, to exclude that library's users. A new grant
		// does not extend that key, so it must not extend the lease either.
		v = l.validity
	}
	if !l.start(grant, v, l.scheduler.now()) {
		return false
	}
	l.ref.FenceID = grant.FenceID
	return true
}

func (l *Lease) start(grant backend.Grant, v Validity, now clock.Instant) bool {
	s := l.scheduler
	if s.closed || !l.state.apply(onGrant) {
		return false
	}
	l.grant = grant
	l.validity = v
	l.renewal = renewalState{due: l.firstRenewal(now), attempt: l.renewal.attempt + 1}
	l.dequeue()
	s.schedule(l, now)
	return true
}

// maxInheritAge is how long after its last grant or renewal a lock may be passed to a local waiter.
// Passing sends no request, so without this limit we could keep passing a lock that an operator has
// force-released.
const maxInheritAge = backend.FirstLease

// Inherit passes the lock from prev, which was just released, to l without a request to the
// backend. l gets the next of the fences that the backend reserved for this process. Inherit
// returns false if passing the lock is not safe.
func (l *Lease) Inherit(prev *Lease) bool {
	l.scheduler.mu.Lock()
	defer l.scheduler.mu.Unlock()
	now := l.scheduler.now()
	v := prev.validity
	if prev.grant.Reserved < 1 || prev.keepRemaining(now) > 0 || prev.renewal.lastErr != nil || prev.terms.TTL > l.terms.TTL {
		return false
	}
	if prev.shortened || l.isShort(v, now) || now.Mono-v.Start.Mono > maxInheritAge {
		return false
	}
	if !l.start(backend.Grant{FenceID: prev.grant.FenceID + 1, Reserved: prev.grant.Reserved - 1}, v, now) {
		return false
	}
	l.setOwner(prev.ref.Owner)
	l.ref.FenceID = prev.ref.FenceID
	return true
}

// SetOwner changes the identity under which a Pending lease is requested.
func (l *Lease) SetOwner(o backend.Owner) {
	l.scheduler.mu.Lock()
	defer l.scheduler.mu.Unlock()
	l.setOwner(o)
}

// setOwner copies the identity of o. It skips o.Keys, which never change: writing them would race
// with Lease.Key, which does not lock the mutex.
func (l *Lease) setOwner(o backend.Owner) {
	l.ref.Holder = o.Holder
	l.ref.Label = o.Label
	l.ref.Session = o.Session
}

// IsShort reports whether too little of the TTL is left to begin work.
func (l *Lease) IsShort() bool {
	l.scheduler.mu.Lock()
	defer l.scheduler.mu.Unlock()
	return l.isShort(l.validity, l.scheduler.now())
}

func (l *Lease) isShort(v Validity, now clock.Instant) bool {
	return v.ClockJumped(now) || v.Remaining(now) < l.terms.TTL/2
}

// BeginRefence suspends renewals until the next Start, while the caller replaces the lock's fence
// with a higher one. A renewal with the old fence would no longer match, and would report the lock
// as taken.
func (l *Lease) BeginRefence() {
	l.scheduler.mu.Lock()
	defer l.scheduler.mu.Unlock()
	if l.state.apply(onRefence) {
		l.renewal.replyBy = 0
		l.renewal.attempt++
		l.dequeue()
	}
}

// Begin starts the clock for MaxHold and KeepFor on granted leases.
func (s *Scheduler) Begin(leases ...*Lease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	for _, l := range leases {
		l.begun = true
		l.begunAt = now.Mono
		if l.terms.MaxHold > 0 && l.end.err == nil {
			s.schedule(l, now)
		}
	}
}

// Hold moves all leases from Granted to Held. If any lease has ended, Hold changes nothing, and
// returns the index and error of that lease.
func (s *Scheduler) Hold(leases ...*Lease) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, l := range leases {
		if l.end.err != nil {
			return i, l.end.err
		}
	}
	for _, l := range leases {
		l.state.apply(onHold)
	}
	return 0, nil
}

// Remaining returns how long the lease is certainly valid, or the error that ended it. It
// ends a lease that has run out, so a holder that was paused finds out as soon as it asks.
func (l *Lease) Remaining() (time.Duration, error) {
	s := l.scheduler
	s.mu.Lock()
	defer s.unlockAndNotify()
	if !l.state.accepts(onLoss) {
		return 0, l.end.err
	}
	now := s.now()
	if l.expire(now) {
		return 0, l.end.err
	}
	if l.renewal.confirmBy > 0 {
		s.schedule(l, now)
		return 0, nil
	}
	return l.capByMaxHold(l.validity.Remaining(now), now), nil
}

// Err returns the error that ended the lease, or nil. Like Remaining, it first ends a lease that
// has run out.
func (l *Lease) Err() error {
	_, err := l.Remaining()
	return err
}

func (l *Lease) capByMaxHold(d time.Duration, now clock.Instant) time.Duration {
	if l.terms.MaxHold == 0 || !l.begun {
		return d
	}
	return min(d, l.terms.MaxHold-(now.Mono-l.begunAt))
}
