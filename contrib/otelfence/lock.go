package otelfence

import (
	"context"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/fenced-go/fenced/fencedstore"
)

type lockKey struct{ owner *Telemetry }

// lockState travels in the context of one lock's hooks.
type lockState struct {
	began    time.Time
	election bool // set before the lock is granted

	mu       sync.Mutex // Lost runs on another goroutine, and may overtake Acquired
	ended    bool
	span     trace.Span // of the hold; nil until it begins
	acquired time.Time
	untrack  func()
}

// lockOf returns nil if the user has replaced the Acquiring hook.
func (t *Telemetry) lockOf(ctx context.Context) *lockState {
	k, _ := ctx.Value(lockKey{t}).(*lockState)
	return k
}

func (t *Telemetry) beginHold(ctx context.Context, k *lockState, f fencedstore.Fence) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.ended {
		k.span, k.acquired = t.startSpan(ctx, holdSpan, 0, f), time.Now()
		k.untrack = t.holds.begin(phaseKey{t.groupOf(f.Resource), k.election})
	}
}

// endHold returns the hold's open span, or nil if the hold has not begun. k may be nil.
func (k *lockState) endHold() (_ trace.Span, held time.Duration) {
	if k == nil {
		return nil, 0
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.ended = true; k.span == nil {
		return nil, 0
	}
	k.untrack()
	return k.span, time.Since(k.acquired)
}

// workSpan returns the span that is the parent of the work, or nil. A leader's work has none: its
// whole term would be one trace, which is sampled or dropped as one. k may be nil.
func (k *lockState) workSpan() trace.Span {
	if k == nil || k.election {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.span
}
