package otelfence_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

func noWork(context.Context, fencedstore.Fence) error { return nil }

func TestHolderAndWaitersAreExported(t *testing.T) {
	s := newService(t)
	lock, err := s.Acquire(t.Context(), "r", nil)
	wantErr(t, err, nil)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.Do(ctx, "r", nil, noWork) })
	wg.Go(func() { _, _ = s.AcquireMany(ctx, []string{"q", "r"}, nil) })
	wg.Go(func() { _ = s.Elect(ctx, "r", nil, noWork) })
	s.wantMetrics(t, "lock.waiters{fenced.election=false} 3", "lock.waiters{fenced.election=true} 1",
		"lock.wait.age{fenced.election=false} "+positive, "lock.hold.age{fenced.election=false} "+positive,
		"lock.hold.age{fenced.election=true} 0", "lock.hold.threshold{} 600")
	cancel()
	wg.Wait()
	wantErr(t, lock.Release(t.Context()), nil)
	s.wantMetrics(t, "lock.waiters{fenced.election=false} 0", "lock.waiters{fenced.election=true} 0",
		"lock.wait.age{fenced.election=false} 0", "lock.hold.age{fenced.election=false} 0")
}

func TestOutageIsCountedWhileDoWaits(t *testing.T) {
	s := newService(t)
	wantErr(t, s.Do(t.Context(), "r", nil, noWork), nil)
	s.wantMetrics(t, "lock.request_failures{} 0")
	s.redis.Kill(t)
	done := make(chan error, 1)
	go func() { done <- s.Do(t.Context(), "r", nil, noWork) }()
	s.wantMetrics(t, "lock.request_failures{} "+positive, "lock.waiters{fenced.election=false} 1", "lock.acquire_errors{} 0")
	s.redis.Start(t)
	wantErr(t, <-done, nil)
	s.wantMetrics(t, "last_event.time{fenced.event=answered} "+positive)
}

// If the Lost hook runs before Acquired, the lock must not count as held forever.
func TestLossBeforeTheAcquiredHookLeavesNoHold(t *testing.T) {
	s := newService(t)
	hooks, f := s.telemetry.Hooks(nil), fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}
	// Try with and without the Acquiring hook's context, because users may replace that hook.
	for _, ctx := range []context.Context{hooks.Acquiring(t.Context(), "r"), t.Context()} {
		hooks.Lost(ctx, &fencedlock.LostError{Fence: f, Reason: fencedlock.Expired})
		hooks.Acquired(ctx, f, fencedlock.Acquisition{})
	}
	s.wantMetrics(t, "lock.held{} 0", "lock.hold.age{fenced.election=false} 0")
	if started, ended := len(s.spans.Started()), len(s.spans.Ended()); started != 4 || ended != 4 {
		t.Errorf("%d spans started and %d ended, want 4", started, ended)
	}
}

func TestSetWaitsOnlyInTheGroupOfItsBlocker(t *testing.T) {
	s := newService(t, "b/")
	_, err := s.Acquire(t.Context(), "b/1", nil)
	wantErr(t, err, nil)
	go func() { _, _ = s.AcquireMany(t.Context(), []string{"b/1", "c/1"}, nil) }()
	s.wantMetrics(t, "lock.wait.age{fenced.election=false,fenced.group=b/} "+positive,
		"lock.wait.age{fenced.election=false,fenced.group=other} 0", "lock.waiters{fenced.election=false,fenced.group=other} 1")
}

func TestWaitOfAnElectionIsLabelled(t *testing.T) {
	s := newService(t)
	wantErr(t, s.Elect(t.Context(), "r", nil, noWork), nil)
	s.wantMetrics(t, "lock.wait.duration{fenced.election=true,fenced.outcome=acquired} 1")
}

func TestExpiringLockIsLostOnlyUnderWork(t *testing.T) {
	s, short := newService(t), &fencedlock.AcquireOptions{MaxHold: 500 * time.Millisecond}
	_, err := s.TryAcquire(t.Context(), "plain", short)
	wantErr(t, err, nil)
	s.wantMetrics(t, "lock.hold.duration{} 1", "lock.held{} 0", "lock.losses{fenced.reason=held_too_long} 0")
	_, err = s.TryAcquire(t.Context(), "long", &fencedlock.AcquireOptions{MaxHold: time.Hour})
	wantErr(t, err, nil)
	s.wantMetrics(t, "lock.hold.age{fenced.election=false} 0")

	wantErr(t, s.DoMany(t.Context(), []string{"a", "b"}, short, func(ctx context.Context, _ []fencedstore.Fence) error {
		s.wantMetrics(t, "lock.hold.age{fenced.election=false} "+positive)
		<-ctx.Done()
		return nil
	}), fencedlock.ErrLost)
	s.wantMetrics(t, "lock.losses{fenced.reason=held_too_long} "+positive, "lock.hold.age{fenced.election=false} 0")
}
