package otelfence_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// silentStore is a store that never replies. Its Claim calls the func, and blocks until ctx ends.
type silentStore func()

func (s silentStore) Claim(ctx context.Context, f fencedstore.Fence) error {
	s()
	<-ctx.Done()
	return &fencedstore.UnknownOutcomeError{Op: "claim", Fence: f, Err: ctx.Err()}
}

func (s *service) doWithin(t *testing.T, limit time.Duration, stores ...fencedstore.Claimer) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	return s.Do(ctx, "r", &fencedlock.AcquireOptions{Stores: stores}, noWork)
}

func TestCallersDeadlineAndCancellationAreNoErrors(t *testing.T) {
	s := newService(t)
	// One second of consecutive timeouts counts as an error. These timeouts total 1.2 s, but the
	// successes between them must reset the count.
	for range 6 {
		wantErr(t, s.doWithin(t, time.Minute), nil)
		wantErr(t, s.doWithin(t, 200*time.Millisecond, silentStore(func() {})), context.DeadlineExceeded)
	}
	ctx, cancel := context.WithCancel(t.Context())
	wantErr(t, s.Do(ctx, "r", &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{silentStore(cancel)}}, noWork), context.Canceled)
	s.wantMetrics(t, "lock.acquire_errors{} 0", "unknown_outcomes{} 0", "lock.wait.duration{fenced.outcome=canceled} "+positive)
}

func TestFrozenStoreIsAnErrorUnderShortDeadlines(t *testing.T) {
	for name, c := range map[string]struct{ successes, timeouts int }{"service": {1, 8}, "job that runs once": {0, 1}} {
		t.Run(name, func(t *testing.T) {
			s := newService(t)
			for range c.successes {
				wantErr(t, s.doWithin(t, time.Minute), nil)
			}
			for range c.timeouts {
				wantErr(t, s.doWithin(t, 250*time.Millisecond, silentStore(func() {})), context.DeadlineExceeded)
			}
			s.wantMetrics(t, "lock.acquire_errors{} "+positive)
		})
	}
}

func TestOutageIsAnErrorUnderShortDeadlines(t *testing.T) {
	s := newService(t)
	wantErr(t, s.doWithin(t, time.Minute), nil)
	s.redis.Pause(t)
	for range 6 {
		wantErr(t, s.doWithin(t, 250*time.Millisecond), fencedlock.ErrUnavailable)
	}
	s.wantMetrics(t, "lock.acquire_errors{} "+positive, "lock.request_failures{} "+positive)
}

func TestWaiterThatTimesOutInAnOutageIsAnError(t *testing.T) {
	s := newService(t)
	hooks := s.telemetry.Hooks(nil)
	ctx, down := hooks.Acquiring(t.Context(), "r"), &fencedlock.UnavailableError{Err: errors.ErrUnsupported}
	hooks.RequestFailed(t.Context(), "r", down) // another waiter's request fails
	hooks.Interrupted(ctx, "r", 0)
	hooks.AcquireFailed(ctx, "r", errors.Join(context.DeadlineExceeded, down))
	s.wantMetrics(t, "lock.acquire_errors{} 1", "lock.request_failures{} 1")
}

func TestLostAnswerOfAnAcquireIsCounted(t *testing.T) {
	s := newService(t)
	hooks := s.telemetry.Hooks(nil)
	for _, err := range []error{fencedlock.ErrHeld, fencedlock.ErrUnavailable} {
		hooks.AcquireFailed(hooks.Acquiring(t.Context(), "r"), "r", errors.Join(err, fencedstore.ErrUnknownOutcome))
	}
	s.wantMetrics(t, "unknown_outcomes{} 2", "lock.acquire_errors{} 1")
}

func TestRedeliveredTicketIsNoError(t *testing.T) {
	s := newService(t)
	var ticket fencedlock.Ticket
	wantErr(t, s.Do(t.Context(), "r", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		return fencedlock.HandOver(ctx, time.Minute, func(_ context.Context, sent fencedlock.Ticket) error { ticket = sent; return nil })
	}), nil)
	wantErr(t, s.AcceptDo(t.Context(), ticket, nil, noWork), nil)
	wantErr(t, s.AcceptDo(t.Context(), ticket, nil, noWork), fencedlock.ErrTicketGone)
	s.wantMetrics(t, "lock.acquire_errors{} 0", "lock.wait.duration{fenced.outcome=gone} "+positive)
}
