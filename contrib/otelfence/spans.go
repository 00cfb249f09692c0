package otelfence

import (
	"context"
	"errors"
	"strings"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

const holdSpan = "fenced.hold"

// maxTracedLocks is how many locks of a multi-lock acquire get spans. More spans could fill the
// queue of the SDK's BatchSpanProcessor, which would then drop the application's spans too.
const maxTracedLocks = 16

// errorTypes are the values of error.type. An error may match several classes, and gets the first.
var errorTypes = []struct {
	class error
	name  string
}{
	{fencedlock.ErrLost, "lost"},
	{fencedlock.ErrConfig, "config"},
	{fencedlock.ErrNotReplicated, "not_replicated"},
	{fencedlock.ErrUnavailable, "unavailable"},
	{fencedlock.ErrUnexpectedReply, "unexpected_reply"},
	{fencedstore.ErrStale, "stale"},
	{fencedstore.ErrFenceReused, "reused"},
	{context.DeadlineExceeded, "timeout"},
	{fencedstore.ErrUnknownOutcome, "unknown_outcome"},
}

// errorType returns the attribute error.type, or none if err is nil.
func errorType(err error) []attribute.KeyValue {
	if err == nil {
		return nil
	}
	for _, e := range errorTypes {
		if errors.Is(err, e.class) {
			return []attribute.KeyValue{errorTypeKey.String(e.name)}
		}
	}
	return []attribute.KeyValue{errorTypeKey.String("_OTHER")}
}

// startSpan starts a span, backdated by age.
func (t *Telemetry) startSpan(ctx context.Context, name string, age time.Duration, f fencedstore.Fence, attrs ...attribute.KeyValue) trace.Span {
	if size := t.waitOf(ctx).Size; size > 1 {
		attrs = append(attrs, attribute.Int("fenced.set.size", size))
	}
	_, span := t.tracer.Start(ctx, name, trace.WithTimestamp(time.Now().Add(-age)), spanAttributes(f, attrs...))
	return span
}

// startLockSpan starts a span for one lock. In a multi-lock acquire, locks beyond maxTracedLocks
// get a no-op span.
func (t *Telemetry) startLockSpan(ctx context.Context, name string, age time.Duration, f fencedstore.Fence, attrs ...attribute.KeyValue) trace.Span {
	if t.waitOf(ctx).Index >= maxTracedLocks {
		return noop.Span{}
	}
	return t.startSpan(ctx, name, age, f, attrs...)
}

func endSpan(span trace.Span, err error) {
	markError(span, err)
	span.End()
}

func markError(span trace.Span, err error) {
	if err != nil {
		span.SetAttributes(errorType(err)...)
		span.SetStatus(codes.Error, strings.ToValidUTF8(err.Error(), "\uFFFD"))
	}
}

// spanAttributes returns f's resource and ID as attributes, but not the holder's secret. It
// replaces invalid UTF-8, which would fail a whole OTLP export.
func spanAttributes(f fencedstore.Fence, more ...attribute.KeyValue) trace.SpanStartEventOption {
	name := strings.Clone(f.Resource) // the span outlives the call, whose caller may reuse the memory
	resource := attribute.String("fenced.resource", strings.ToValidUTF8(name, "\uFFFD"))
	if f.ID != 0 {
		more = append(more, attribute.Int64("fenced.fence_id", f.ID))
	}
	return trace.WithAttributes(append(more, resource)...)
}

// outerKey is the key under which onWorking saves the caller's original context. It lets addEvent
// find the caller's span after the fenced.hold span has ended.
type outerKey struct{}

// onWorking makes the user's spans nest under the lock's fenced.hold span. It returns the context
// for the user's work, derived from parent. ctx is the acquire's context, which carries the lock's
// state.
func (t *Telemetry) onWorking(ctx, parent context.Context) context.Context {
	k := t.lockOf(ctx)
	t.beginWork(k)
	hold := k.holdSpan()
	current := trace.SpanContextFromContext(parent)
	caller := trace.SpanContextFromContext(ctx)
	switch {
	// If the user has started another span since the acquire, keep that span current.
	case hold == nil, current.IsValid() && !current.Equal(caller):
		return parent
	// Do not nest a leader's work under the fenced.hold span. The whole term would become one
	// trace, which a sampler keeps or drops as a whole.
	case k.wait.Election:
		return parent
	// A no-op TracerProvider returns a span with its parent's IDs. That span records nothing, and
	// would hide the caller's real span.
	case hold.SpanContext().Equal(caller):
		return parent
	}
	return trace.ContextWithSpan(context.WithValue(parent, outerKey{}, parent), hold)
}

// onWorked records the error of the user's function on the fenced.hold span. Cancellation is a
// normal shutdown, and is ignored.
func (t *Telemetry) onWorked(ctx context.Context, _ fencedstore.Fence, err error) {
	if hold := t.lockOf(ctx).holdSpan(); hold != nil && !errors.Is(err, context.Canceled) {
		markError(hold, err)
	}
}

// addEvent adds an event to the current span or, if that has ended, to the span of the lock's
// caller. For example, losing a lock ends its fenced.hold span, so a write that is refused
// afterward appears on the caller's span.
func addEvent(ctx context.Context, name string, attrs trace.EventOption) {
	for ok := true; ok; ctx, ok = ctx.Value(outerKey{}).(context.Context) {
		if span := trace.SpanFromContext(ctx); span.IsRecording() {
			span.AddEvent(name, attrs)
			return
		}
	}
}
