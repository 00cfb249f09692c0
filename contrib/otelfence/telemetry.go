// Package otelfence reports locks and stores to OpenTelemetry, as spans and metrics.
// docs/monitoring.md in the main module lists them, and alerts.yaml has Prometheus rules.
package otelfence

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"github.com/fenced-go/fenced/fencedstore"
)

const scope = "github.com/fenced-go/fenced/contrib/otelfence"

// MaxGroups is the most entries in [Options.Groups].
const MaxGroups = 100

// Options configure [New].
type Options struct {
	// TracerProvider and MeterProvider default to the global ones.
	TracerProvider trace.TracerProvider
	MeterProvider  metric.MeterProvider
	// Groups are prefixes of resource names, such as "billing/". Metrics get the longest that
	// matches, or "other", as the attribute fenced.group. By default they name no resource.
	Groups []string
}

// Telemetry records spans and metrics. It is safe for concurrent use.
type Telemetry struct {
	tracer trace.Tracer
	groups []string // longest first
	instruments
	stop func()
}

// New starts to record the events of all stores in this process, so call it once. Give
// [Telemetry.Hooks] to each Locker. opts may be nil.
func New(opts *Options) (*Telemetry, error) {
	opts = cmp.Or(opts, &Options{})
	if len(opts.Groups) > MaxGroups || slices.Contains(opts.Groups, "") {
		return nil, &fencedstore.ArgumentError{Package: "otelfence", Name: "Options.Groups", Reason: "has more than MaxGroups entries, or an empty one"}
	}
	t := &Telemetry{
		tracer: cmp.Or(opts.TracerProvider, otel.GetTracerProvider()).Tracer(scope),
		groups: slices.SortedFunc(slices.Values(opts.Groups), func(a, b string) int { return len(b) - len(a) }),
	}
	if err := t.createInstruments(cmp.Or(opts.MeterProvider, otel.GetMeterProvider()).Meter(scope)); err != nil {
		return nil, err
	}
	t.stop = fencedstore.Observe(fencedstore.Observer{WriteRefused: t.writeRefused, OutcomeUnknown: t.outcomeUnknown, Evicted: t.evicted})
	return t, nil
}

// Close stops recording the events of stores. The providers stay open.
func (t *Telemetry) Close() { t.stop() }

func (t *Telemetry) writeRefused(ctx context.Context, f fencedstore.Fence, err error) {
	for class, reason := range refusalReasons {
		if errors.Is(err, class) {
			t.refusals.Add(ctx, 1, t.labels(f.Resource, reason))
			trace.SpanFromContext(ctx).AddEvent("fenced.write_refused", spanAttributes(f, reason))
		}
	}
}

func (t *Telemetry) outcomeUnknown(ctx context.Context, err *fencedstore.UnknownOutcomeError) {
	t.unknown.Add(ctx, 1, t.labels(err.Fence.Resource))
	trace.SpanFromContext(ctx).AddEvent("fenced.outcome_unknown", spanAttributes(err.Fence))
}

func (t *Telemetry) evicted(ctx context.Context, f fencedstore.Fence, sessions int) {
	t.evictions.Add(ctx, int64(sessions), t.labels(f.Resource))
}

// spanAttributes leaves out the holder. One string that is not UTF-8 would fail a whole OTLP export.
func spanAttributes(f fencedstore.Fence, more ...attribute.KeyValue) trace.SpanStartEventOption {
	resource := attribute.String("fenced.resource", strings.ToValidUTF8(f.Resource, "\uFFFD"))
	return trace.WithAttributes(append(more, resource, attribute.Int64("fenced.fence_id", f.ID))...)
}
