package otelfence

import (
	"context"
	"errors"
	"strings"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

const holdSpan = "fenced.hold"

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

// startSpan starts the span of a phase that has lasted for age.
func (t *Telemetry) startSpan(ctx context.Context, name string, age time.Duration, f fencedstore.Fence, attrs ...attribute.KeyValue) trace.Span {
	_, span := t.tracer.Start(ctx, name, trace.WithTimestamp(time.Now().Add(-age)), spanAttributes(f, attrs...))
	return span
}

func endSpan(span trace.Span, err error) {
	if err != nil {
		span.SetAttributes(errorType(err)...)
		span.SetStatus(codes.Error, strings.ToValidUTF8(err.Error(), "\uFFFD"))
	}
	span.End()
}

// spanAttributes leaves out the holder. One string that is not UTF-8 would fail a whole OTLP export.
func spanAttributes(f fencedstore.Fence, more ...attribute.KeyValue) trace.SpanStartEventOption {
	resource := attribute.String("fenced.resource", strings.ToValidUTF8(f.Resource, "\uFFFD"))
	return trace.WithAttributes(append(more, resource, attribute.Int64("fenced.fence_id", f.ID))...)
}

// outerKey has the context that a hold's span was put into.
type outerKey struct{}

// working makes the hold's span the current one, unless the caller has started another since the
// acquire. ctx is that of the lock's hooks.
func (t *Telemetry) working(ctx, parent context.Context) context.Context {
	hold := t.lockOf(ctx).workSpan()
	current, caller := trace.SpanContextFromContext(parent), trace.SpanContextFromContext(ctx)
	switch {
	case hold == nil, current.IsValid() && !current.Equal(caller):
		return parent
	case hold.SpanContext().Equal(caller): // from a no-op provider; it would hide the caller's span
		return parent
	}
	return trace.ContextWithSpan(context.WithValue(parent, outerKey{}, parent), hold)
}

// addEvent adds to the current span or, if that has ended, to the span around the hold. A stale
// write usually comes after the loss that ended the hold's span.
func addEvent(ctx context.Context, name string, attrs trace.EventOption) {
	for ok := true; ok; ctx, ok = ctx.Value(outerKey{}).(context.Context) {
		if span := trace.SpanFromContext(ctx); span.IsRecording() {
			span.AddEvent(name, attrs)
			return
		}
	}
}
