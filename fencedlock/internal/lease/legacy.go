package lease

import (
	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
)

// RequestLegacy records that we are about to request another lock library's key (Options.Legacy),
// so that a later release removes that key too. Call it before each attempt. It returns the LockRef
// for the request, and an error if the lease has ended.
func (l *Lease) RequestLegacy(newSession func() backend.Session) (backend.LockRef, error) {
	err := l.Err()
	l.scheduler.mu.Lock()
	defer l.scheduler.mu.Unlock()
	if l.ref.Legacy.Session == nil {
		l.ref.Legacy.Session = newSession()
	}
	return l.ref, err
}

// HoldLegacy records that we have acquired another lock library's key (Options.Legacy); sent is the
// request's send time. From now on, renewals extend that key too, and the lease never outlasts it.
func (l *Lease) HoldLegacy(fenceID int64, sent clock.Instant) {
	s := l.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()
	l.ref.Legacy.FenceID = fenceID
	if l.end.err != nil {
		return
	}
	// The lease must not outlast the other library's key, whose TTL started at sent. If our own
	// lock was renewed after that time, move the start of the lease back.
	if sent.Mono < l.validity.Start.Mono {
		l.validity.Start = sent
		l.renewal.due = min(l.renewal.due, l.nextRenewal())
	}
	l.renewal.replyBy = 0 // abandon any renewal in flight, since it does not extend the newly acquired key
	s.schedule(l, s.now())
}
