package otelfence

import (
	"context"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

type lockKey struct{ owner *Telemetry }

// lockState holds the timestamps and the span of one lock acquisition. The hooks share it through a
// context value.
type lockState struct {
	began time.Time
	wait  fencedlock.Wait // set before the lock is granted

	interrupted bool          // the caller's context ended during the acquire
	pending     time.Duration // how long the interrupted acquire had waited for Redis or the stores

	mu       sync.Mutex // the Lost hook runs on another goroutine, possibly before Acquired
	ended    bool
	span     trace.Span // the fenced.hold span; nil until the lock is acquired
	acquired time.Time
	untrack  func() // removes the lock from the hold.age gauge; nil if it was never added
}

// lockOf returns the state that our Acquiring hook put into ctx, or nil if the user has replaced
// that hook.
func (t *Telemetry) lockOf(ctx context.Context) *lockState {
	k, _ := ctx.Value(lockKey{t}).(*lockState)
	return k
}

// waitOf returns the details of the acquire that onWaiting has saved, or the zero value.
func (t *Telemetry) waitOf(ctx context.Context) fencedlock.Wait {
	if k := t.lockOf(ctx); k != nil {
		return k.wait
	}
	return fencedlock.Wait{}
}

func (t *Telemetry) beginHold(ctx context.Context, k *lockState, f fencedstore.Fence) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.ended {
		return
	}
	k.span = t.startLockSpan(ctx, holdSpan, 0, f)
	k.acquired = time.Now()
	// Keep a lock with MaxHold out of the hold.age gauge for now. The user may just let it expire,
	// which must not fire an alert.
	if !k.wait.Expiring {
		k.untrack = t.holds.begin(t.holdPhaseOf(f.Resource, k.wait), k.acquired)
	}
}

// beginWork adds the lock to the hold.age gauge when the user starts work under it. This matters
// only for locks with MaxHold, because beginHold has already added all others.
func (t *Telemetry) beginWork(k *lockState) {
	if k == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.span != nil && !k.ended && k.untrack == nil {
		k.untrack = t.holds.begin(t.holdPhaseOf(k.wait.Resource, k.wait), k.acquired)
	}
}

// meantToExpire reports whether the user seems to be letting the lock expire on purpose, as for
// rate limiting. We assume so if the lock has a MaxHold, and no work was started under it with Do
// or Lock.Context. Reaching MaxHold then does not count as a loss. k may be nil.
func (k *lockState) meantToExpire() bool {
	if k == nil {
		return false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.wait.Expiring && k.untrack == nil
}

// endHold records that the lock is no longer held. It returns the fenced.hold span for the caller
// to end, or nil if the Acquired hook has not run yet. k may be nil.
func (k *lockState) endHold() (_ trace.Span, held time.Duration) {
	if k == nil {
		return nil, 0
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.ended = true
	if k.span == nil {
		return nil, 0
	}
	if k.untrack != nil {
		k.untrack()
	}
	return k.span, time.Since(k.acquired)
}

// holdSpan returns the fenced.hold span, or nil before the lock is acquired. k may be nil.
func (k *lockState) holdSpan() trace.Span {
	if k == nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.span
}
