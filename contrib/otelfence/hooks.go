package otelfence

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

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
		return context.WithValue(ctx, timingKey{}, &timing{began: time.Now()})
	}
	h.Claimed = func(ctx context.Context, f fencedstore.Fence, store int, took time.Duration) {
		t.span(ctx, "fenced.claim", took, nil, spanAttributes(f, attribute.Int("fenced.store", store)))
		if next.Claimed != nil {
			next.Claimed(ctx, f, store, took)
		}
	}
	h.Lost = func(ctx context.Context, err *fencedlock.LostError) {
		t.losses.Add(ctx, 1, t.labels(err.Fence.Resource, cmp.Or(lossReasons[err.Reason], reasonKey.String("other"))))
		t.ended(ctx, err.Fence, timingOf(ctx).inPhase(), err)
		if next.Lost != nil {
			next.Lost(ctx, err)
		}
	}
	h.Acquired = chain(t.acquired, next.Acquired)
	h.AcquireFailed = chain(t.acquireFailed, next.AcquireFailed)
	h.Released = chain(func(ctx context.Context, f fencedstore.Fence, _ time.Duration) {
		t.ended(ctx, f, timingOf(ctx).inPhase(), nil)
	}, next.Released)
	h.Healed = chain(func(ctx context.Context, f fencedstore.Fence, _ int64) { t.healed.Add(ctx, 1, t.labels(f.Resource)) }, next.Healed)
	h.RenewFailed = chain(func(ctx context.Context, f fencedstore.Fence, _ error) {
		t.renewalFailures.Add(ctx, 1, t.labels(f.Resource))
	}, next.RenewFailed)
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

type timingKey struct{}

// timing travels in the context of one lock's hooks.
type timing struct {
	began  time.Time
	waited atomic.Int64 // nanoseconds; 0 until it is acquired
}

func timingOf(ctx context.Context) *timing {
	if t, ok := ctx.Value(timingKey{}).(*timing); ok {
		return t
	}
	return &timing{began: time.Now()} // the user has replaced the Acquiring hook
}

// inPhase is how long the lock has been held or, before that, waited for.
func (t *timing) inPhase() time.Duration { return time.Since(t.began) - time.Duration(t.waited.Load()) }

func (t *Telemetry) acquired(ctx context.Context, f fencedstore.Fence, a fencedlock.Acquisition) {
	timingOf(ctx).waited.Store(int64(a.Waited))
	t.held.Add(ctx, 1, t.labels(f.Resource))
	t.waited(ctx, f, a.Waited, "acquired", nil)
}

func (t *Telemetry) acquireFailed(ctx context.Context, resource string, err error) {
	if errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.unknown.Add(ctx, 1, t.labels(resource))
	}
	f, took := fencedstore.Fence{Resource: resource}, timingOf(ctx).inPhase()
	switch {
	case errors.Is(err, fencedlock.ErrHeld):
		t.waited(ctx, f, took, "held", nil)
	case errors.Is(err, context.Canceled), errors.Is(err, fencedlock.ErrClosed):
		t.waited(ctx, f, took, "canceled", nil)
	default:
		t.acquireErrors.Add(ctx, 1, t.labels(resource))
		t.waited(ctx, f, took, "error", err)
	}
}

func (t *Telemetry) waited(ctx context.Context, f fencedstore.Fence, took time.Duration, outcome string, err error) {
	t.waitTime.Record(ctx, took.Seconds(), t.labels(f.Resource, outcomeKey.String(outcome)))
	t.span(ctx, "fenced.wait", took, err, spanAttributes(f, outcomeKey.String(outcome)))
}

func (t *Telemetry) ended(ctx context.Context, f fencedstore.Fence, held time.Duration, err error) {
	t.held.Add(ctx, -1, t.labels(f.Resource))
	t.holdTime.Record(ctx, held.Seconds(), t.labels(f.Resource))
	t.span(ctx, "fenced.hold", held, err, spanAttributes(f))
}

// span records a phase that has just ended. Spans are not opened earlier, because no hook ends
// the wait for the other locks of a set that failed.
func (t *Telemetry) span(ctx context.Context, name string, took time.Duration, err error, attrs trace.SpanStartOption) {
	_, span := t.tracer.Start(ctx, name, trace.WithTimestamp(time.Now().Add(-took)), attrs)
	if err != nil {
		span.SetStatus(codes.Error, strings.ToValidUTF8(err.Error(), "\uFFFD"))
	}
	span.End()
}
