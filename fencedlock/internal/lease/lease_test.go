package lease

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedstore"
)

var errReleased = errors.New("released")

type lossError Reason

func (e lossError) Error() string { return fmt.Sprint("lost for reason ", int(e)) }

type silentObserver struct{}

func (silentObserver) LossError(_ int64, r Reason, _ error) error { return lossError(r) }
func (silentObserver) Lost(error)                                 {}
func (silentObserver) Renewed(int64, time.Duration)               {}
func (silentObserver) RenewFailed(int64, error)                   {}

func newTestScheduler(t *testing.T) (*Scheduler, *backendtest.Memory) {
	t.Helper()
	m := backendtest.NewMemory()
	s := NewScheduler(m, clock.New(), func(*Lease, Reason) {})
	t.Cleanup(func() {
		s.Close()
		s.Wait()
	})
	return s, m
}

func termsFor(ttl time.Duration) Terms { return Terms{TTL: ttl, RenewEvery: ttl / 3} }

// grant acquires a new resource, and returns its lease in the state Granted.
func grant(t *testing.T, s *Scheduler, terms Terms) *Lease {
	t.Helper()
	owner := backend.NewOwner("", fencedstore.NewHolder())
	result := s.backend.Acquire(t.Context(), []backend.AcquireRequest{{Owner: owner, TTL: terms.TTL, Proposal: 1}})[0]
	reply, err := result.Reply, result.Err
	l := s.NewLease(owner, terms, silentObserver{})
	if err != nil || !l.Start(reply.Grant, Validity{Start: s.now(), TTL: terms.TTL}) {
		t.Fatalf("got %+v, %v; want a grant that starts the lease, and no error", reply, err)
	}
	return l
}

func hold(t *testing.T, s *Scheduler, terms Terms) *Lease {
	t.Helper()
	l := grant(t, s, terms)
	if _, err := s.Hold(l); err != nil {
		t.Fatal(err)
	}
	return l
}

func TestEndedLeaseNeverChanges(t *testing.T) {
	t.Parallel()
	s, _ := newTestScheduler(t)
	terms := termsFor(time.Hour)
	released, lost, aborted := hold(t, s, terms), hold(t, s, terms), grant(t, s, terms)
	_, _, _ = released.Release(errReleased), lost.Lose(Taken), aborted.Lose(Taken)
	for want, l := range map[State]*Lease{Released: released, Lost: lost, Aborted: aborted} {
		first := l.Err()
		l.BeginRefence()
		restarted := l.Start(backend.Grant{FenceID: 2}, Validity{Start: s.now(), TTL: time.Hour})
		_, _ = l.Lose(Forced), l.Release(errors.New("again"))
		if restarted || l.State() != want || first == nil || !errors.Is(l.Err(), first) {
			t.Errorf("got state %d and %v, want %d and %v", l.State(), l.Err(), want, first)
		}
	}
}

func TestHoldMovesAllLeasesOrNone(t *testing.T) {
	t.Parallel()
	s, _ := newTestScheduler(t)
	healthy, lost := grant(t, s, termsFor(time.Hour)), grant(t, s, termsFor(time.Hour))
	want := lost.Lose(Taken)
	if i, err := s.Hold(healthy, lost); i != 1 || !errors.Is(err, want) || healthy.State() != Granted {
		t.Errorf("Hold = %d, %v, with the healthy lease in state %d; want 1, %v and state %d", i, err, healthy.State(), want, Granted)
	}
}
