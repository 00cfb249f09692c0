package lease

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRenewalWithoutTheLegacyKeyDoesNotLetTheLeaseOutlastIt(t *testing.T) {
	t.Parallel()
	const ttl, delay = time.Hour, time.Minute
	for _, repliesFirst := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s, _ := newTestScheduler(t)
			l := grant(t, s, termsFor(ttl))
			if _, err := l.RequestLegacy(); err != nil {
				t.Fatal(err)
			}
			sent := s.now()
			<-time.After(delay)
			renewal := []*attempt{l.newAttempt(0)}
			if repliesFirst {
				s.renew(t.Context(), renewal)
			}
			l.HoldLegacy(sent)
			if !repliesFirst {
				s.renew(t.Context(), renewal)
			}
			if left, err := l.Remaining(); err != nil || left > ttl-delay {
				t.Errorf("renewal first: %v: the lease lasts %v, %v, the key %v", repliesFirst, left, err, ttl-delay)
			}
		})
	}
}
