package lease

import (
	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
)

// RequestLegacy is called before each request for the legacy key. From then on a release
// removes that key. It returns the lock, or the error that ended the lease.
func (l *Lease) RequestLegacy(newSession func() backend.Session) (backend.LockRef, error) {
	err := l.Err()
	l.scheduler.mu.Lock()
	defer l.scheduler.mu.Unlock()
	if l.ref.Legacy.Session == nil {
		l.ref.Legacy.Session = newSession()
	}
	return l.ref, err
}

// HoldLegacy records that the request sent at that time got the legacy key. From then on
// renewals include the key, and the lease does not outlast it.
func (l *Lease) HoldLegacy(fenceID int64, sent clock.Instant) {
	s := l.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()
	l.ref.Legacy.FenceID = fenceID
	if l.end.err != nil {
		return
	}
	if sent.Mono < l.validity.Start.Mono { // renewed meanwhile, without the key
		l.validity.Start = sent
		l.renewal.due = min(l.renewal.due, l.nextRenewal())
	}
	l.renewal.replyBy = 0 // a renewal in flight lacks the key too, and will not count
	s.schedule(l, s.now())
}
