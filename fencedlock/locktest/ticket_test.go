package locktest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
)

func TestTicketsSurviveLostRepliesAndCanBeExpired(t *testing.T) {
	t.Parallel()
	s, faults := locktest.Start(t), locktest.NewFaults().Only(locktest.Pass)
	l := s.Locker(t, nil, faults)
	faults.LoseReply(1)
	ticket, err := acquire(t, l, resource).HandOver(t.Context(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	faults.LoseReply(1)
	k, err := l.Accept(t.Context(), ticket, nil)
	if err != nil || faults.Injected() != 2 {
		t.Fatalf("got %v after %d faults", err, faults.Injected())
	}
	if ticket, err = k.HandOver(t.Context(), time.Hour); err != nil || !s.Expire(resource) {
		t.Fatalf("got %v, or no lock to expire", err)
	}
	if _, err := l.Accept(t.Context(), ticket, nil); !errors.Is(err, fencedlock.ErrTicketGone) {
		t.Errorf("got %v, want ErrTicketGone", err)
	}
}
