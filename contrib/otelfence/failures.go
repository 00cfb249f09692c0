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
	// maxStall is how long, in total, a server may leave acquires unanswered before we consider it
	// frozen. Timeouts on a frozen server are reported as errors, not as cancellations.
	maxStall = time.Second
	// maxFirstStall is a lower maxStall for a resource group that has had no successful acquire
	// yet. It lets a short job, which may try only once, report a frozen server before it exits.
	maxFirstStall = 100 * time.Millisecond
)

// stallDetector decides whether acquires time out because a server is frozen, or just because their
// deadlines are short. For each resource group, it adds up how long timed-out acquires have waited
// for a reply since the last success. If the total reaches maxStall, we blame the server.
type stallDetector struct {
	mu sync.Mutex
	// remaining is how much more time each group may spend waiting for replies before we blame the
	// server.
	remaining map[string]time.Duration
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
	// Count the unanswered request as failed. The RequestFailed hook has not counted it, because
	// that hook does not run when the caller's deadline interrupts a request.
	if unavailable {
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
		// A standby replica gets ErrHeld if it is shut down while waiting, and otherwise tries
		// again. Do not record that as a failure to get the lock.
		if !isStandby(k.wait) {
			t.lastEvents.record(eventKey{event: "held", group: t.groupOf(resource)})
		}
		t.recordWait(ctx, f, took, "held", nil)
	case errors.Is(err, fencedlock.ErrTicketGone): // not an error: a message queue may deliver a ticket twice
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
