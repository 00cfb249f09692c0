package lease

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
)

// A renewal counts from the moment at which it was sent, and replies can arrive out of order.
func TestOvertakenRenewalDoesNotShortenTheLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, m := newTestScheduler(t)
		l := hold(t, s, termsFor(time.Minute))
		renew := func() {
			if err := s.Renew(t.Context(), l)[0]; err != nil {
				t.Errorf("Renew: %v", err)
			}
		}
		overtaken := make(chan struct{})
		m.Fault(func(context.Context, *backendtest.Call) error {
			m.Fault(nil)
			<-overtaken
			return nil
		})
		var slow sync.WaitGroup
		slow.Go(renew)
		<-time.After(500 * time.Millisecond)
		renew()
		want, _ := l.Remaining()
		close(overtaken)
		slow.Wait()
		if got, err := l.Remaining(); got != want || err != nil {
			t.Errorf("got %v and the error %v, want %v, as after the later renewal", got, err, want)
		}
	})
}
