package lease

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
)

func TestRenewalWithoutTheLegacyKeyDoesNotLetTheLeaseOutlastIt(t *testing.T) {
	t.Parallel()
	const ttl, delay = time.Hour, time.Minute
	for _, repliesFirst := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s, _ := newTestScheduler(t)
			l := grant(t, s, termsFor(ttl))
			if _, err := l.RequestLegacy(s.backend.NewSession); err != nil {
				t.Fatal(err)
			}
			sent := s.now()
			<-time.After(delay)
			renewal := []*attempt{l.newAttempt(0, s.now())}
			if repliesFirst {
				s.renew(t.Context(), renewal)
			}
			l.HoldLegacy(1, sent)
			if !repliesFirst {
				s.renew(t.Context(), renewal)
			}
			if left, err := l.Remaining(); err != nil || left > ttl-delay {
				t.Errorf("renewal first: %v: the lease lasts %v, %v, the key %v", repliesFirst, left, err, ttl-delay)
			}
		})
	}
}

func TestRenewalInFlightWithoutTheLegacyKeyIsRepeatedAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const every, trip = time.Minute, 100 * time.Millisecond
		s, b := newTestScheduler(t)
		granted := make(chan *Lease, 1)
		var first sync.Once
		b.BeforeBatch = func(context.Context, []*backendtest.Call) error {
			first.Do(func() { (<-granted).HoldLegacy(1, s.now()) })
			return nil
		}
		l := grant(t, s, Terms{TTL: time.Hour, RenewEvery: every})
		granted <- l
		<-time.After(every + trip)
		if left, _ := l.Remaining(); left < time.Hour-Margin(time.Hour)-every/2 {
			t.Errorf("the lease lasts %v, so it was not renewed", left)
		}
	})
}
