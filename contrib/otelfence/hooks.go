package otelfence

import (
	"cmp"
	"context"
	"errors"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// Hooks returns the value for a Locker's Options.Hooks. They also call own, which may be nil.
func (t *Telemetry) Hooks(own *fencedlock.Hooks) *fencedlock.Hooks {
	next := *cmp.Or(own, &fencedlock.Hooks{})
	h := next
	h.Acquiring = func(ctx context.Context, resource string) context.Context {
		if next.Acquiring != nil {
			ctx = cmp.Or(next.Acquiring(ctx, resource), ctx)
		}
		return context.WithValue(ctx, lockKey{t}, &lockState{began: time.Now()})
	}
	h.Waiting = func(ctx context.Context, w fencedlock.Wait) func() {
		var ownDone func()
		if next.Waiting != nil {
			ownDone = next.Waiting(ctx, w)
		}
		done := t.waiting(ctx, w)
		return func() {
			if done(); ownDone != nil {
				ownDone()
			}
		}
	}
	h.Claimed = func(ctx context.Context, f fencedstore.Fence, store int, took time.Duration) {
		t.startSpan(ctx, "fenced.claim", took, f, attribute.Int("fenced.store", store)).End()
		if next.Claimed != nil {
			next.Claimed(ctx, f, store, took)
		}
	}
	h.Working = func(ctx, parent context.Context) context.Context {
		parent = t.working(ctx, parent)
		if next.Working != nil {
			return cmp.Or(next.Working(ctx, parent), parent)
		}
		return parent
	}
	h.Lost = func(ctx context.Context, err *fencedlock.LostError) {
		t.count(ctx, t.losses, 1, err.Fence.Resource, cmp.Or(lossReasons[err.Reason], reasonKey.String("other")))
		t.ended(ctx, err.Fence, err)
		if next.Lost != nil {
			next.Lost(ctx, err)
		}
	}
	h.Acquired = chain(t.acquired, next.Acquired)
	h.AcquireFailed = chain(t.acquireFailed, next.AcquireFailed)
	h.Released = chain(func(ctx context.Context, f fencedstore.Fence, _ time.Duration) { t.ended(ctx, f, nil) }, next.Released)
	h.Healed = chain(func(ctx context.Context, f fencedstore.Fence, _ int64) { t.count(ctx, t.healed, 1, f.Resource) }, next.Healed)
	h.RenewFailed = chain(func(ctx context.Context, f fencedstore.Fence, _ error) {
		t.count(ctx, t.renewalFailures, 1, f.Resource)
	}, next.RenewFailed)
	h.RequestFailed = chain(func(ctx context.Context, resource string, _ error) {
		t.count(ctx, t.requestFailures, 1, resource)
	}, next.RequestFailed)
	return &h
}

func chain[A, B any](first, next func(context.Context, A, B)) func(context.Context, A, B) {
	if next == nil {
		return first
	}
	return func(ctx context.Context, a A, b B) {
		first(ctx, a, b)
		next(ctx, a, b)
	}
}

func (t *Telemetry) waiting(ctx context.Context, w fencedlock.Wait) (done func()) {
	if k := t.lockOf(ctx); k != nil {
		k.election = w.Election
	}
	return t.waits.begin(phaseKey{t.groupOf(w.Resource), w.Election})
}

func (t *Telemetry) acquired(ctx context.Context, f fencedstore.Fence, a fencedlock.Acquisition) {
	t.held.Add(ctx, 1, t.labels(f.Resource))
	t.waited(ctx, f, a.Waited, "acquired", nil)
	if k := t.lockOf(ctx); k != nil {
		t.beginHold(ctx, k, f)
	}
}

func (t *Telemetry) acquireFailed(ctx context.Context, resource string, err error) {
	if errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.count(ctx, t.unknown, 1, resource)
	}
	k := cmp.Or(t.lockOf(ctx), &lockState{began: time.Now()})
	f, took := fencedstore.Fence{Resource: resource}, time.Since(k.began)
	switch {
	case errors.Is(err, fencedlock.ErrHeld):
		if !k.election { // a standby that shuts down was not turned away
			t.lastEvents.mark(eventKey{event: "held", group: t.groupOf(resource)})
		}
		t.waited(ctx, f, took, "held", nil)
	case errors.Is(err, context.Canceled), errors.Is(err, fencedlock.ErrClosed):
		t.waited(ctx, f, took, "canceled", nil)
	default:
		t.count(ctx, t.acquireErrors, 1, resource)
		t.waited(ctx, f, took, "error", err)
	}
}

// waited records a wait at its end, because no hook gives the result for the other locks of a set
// that failed.
func (t *Telemetry) waited(ctx context.Context, f fencedstore.Fence, took time.Duration, outcome string, err error) {
	t.waitTime.Record(ctx, took.Seconds(), t.labels(f.Resource, append(errorType(err), outcomeKey.String(outcome))...))
	endSpan(t.startSpan(ctx, "fenced.wait", took, f, outcomeKey.String(outcome)), err)
}

func (t *Telemetry) ended(ctx context.Context, f fencedstore.Fence, err error) {
	span, held := t.lockOf(ctx).endHold()
	if span == nil {
		span = t.startSpan(ctx, holdSpan, 0, f)
	}
	t.held.Add(ctx, -1, t.labels(f.Resource))
	t.holdTime.Record(ctx, held.Seconds(), t.labels(f.Resource, errorType(err)...))
	endSpan(span, err)
}
