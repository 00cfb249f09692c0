package otelfence

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

const (
	// maxStall is how long servers may leave acquires unanswered before deadlines count as errors.
	maxStall = time.Second
	// maxFirstStall applies until the first success, because a job may try only once.
	maxFirstStall = 100 * time.Millisecond
)

// stallDetector tell a frozen server from a caller that has run out of time. For each group, they add up
// the time of the requests and claims that deadlines have cut short since the last success.
type stallDetector struct {
	mu        sync.Mutex
	remaining map[string]time.Duration // by group
}

func (s *stallDetector) reset(group string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.remaining[group] = maxStall
}

func (s *stallDetector) add(group string, pending time.Duration) (tooLong bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	remaining, ok := s.remaining[group]
	if !ok {
		remaining = maxFirstStall
	}
	s.remaining[group] = remaining - pending
	return pending > 0 && pending >= remaining
}

// callerGaveUp reports whether the caller, and not a server, made an acquire fail.
func (t *Telemetry) callerGaveUp(ctx context.Context, k *lockState, resource string, err error) bool {
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, fencedlock.ErrClosed):
		return true
	case !k.interrupted:
		return false
	}
	group := t.groupOf(resource)
	unavailable := errors.Is(err, fencedlock.ErrUnavailable)
	if unavailable && t.lastEvents.at(eventKey{event: t.requestFailures.event, group: group}).After(k.began) {
		return false
	}
	if !t.stalls.add(group, k.pending) {
		return true
	}
	if unavailable { // RequestFailed leaves out a request that was cut short
		t.count(ctx, t.requestFailures, 1, resource)
	}
	return false
}

func (t *Telemetry) onAcquireFailed(ctx context.Context, resource string, err error) {
	k := t.lockOf(ctx)
	if k == nil {
		k = &lockState{began: time.Now()}
	}
	f := fencedstore.Fence{Resource: resource}
	took := time.Since(k.began)
	excused := k.interrupted
	switch {
	case errors.Is(err, fencedlock.ErrHeld):
		if !k.wait.Election { // a standby that shuts down was not turned away
			t.lastEvents.record(eventKey{event: "held", group: t.groupOf(resource)})
		}
		t.recordWait(ctx, f, took, "held", nil)
	case errors.Is(err, fencedlock.ErrTicketGone): // queues deliver twice
		t.recordWait(ctx, f, took, "gone", nil)
	case t.callerGaveUp(ctx, k, resource, err):
		excused = true
		t.recordWait(ctx, f, took, "canceled", nil)
	default:
		excused = false
		t.count(ctx, t.acquireErrors, 1, resource)
		t.recordWait(ctx, f, took, "error", err)
	}
	if !excused && errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.count(ctx, t.unknown, 1, resource)
	}
}
