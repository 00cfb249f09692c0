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
	// maxStall is the total time that timed-out acquires may spend waiting for a server's reply.
	// Beyond it, the metrics blame the server, and report timeouts as errors rather than
	// cancellations.
	maxStall = time.Second
	// maxFirstStall replaces maxStall until an acquire in the resource group has succeeded. A short
	// job may try only once, so with the longer limit it could exit without reporting a frozen
	// server.
	maxFirstStall = 100 * time.Millisecond
)

// stallDetector distinguishes a frozen server from a caller with a short deadline. Each group of
// resources has a time budget. An acquire that times out subtracts how long it had waited for the
// server, and a success resets the budget. At zero, the server counts as frozen.
type stallDetector struct {
	mu sync.Mutex
	// remaining is each resource group's time budget for unanswered requests. At zero, the server
	// counts as frozen.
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
		// A candidate in an election waits indefinitely, so it gets ErrHeld only when it is shut
		// down while waiting. Do not record that as a failure to get the lock.
		if !k.wait.Election {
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
