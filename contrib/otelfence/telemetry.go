package otelfence

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"github.com/fenced-go/fenced/fencedstore"
)

const scope = "github.com/fenced-go/fenced/contrib/otelfence"

// MaxGroups is the maximum number of entries in [Options.Groups].
const MaxGroups = 100

// DefaultLongHold is the default of [Options.LongHold].
const DefaultLongHold = 10 * time.Minute

// Options configure [New].
type Options struct {
	// TracerProvider and MeterProvider default to the global ones.
	TracerProvider trace.TracerProvider
	MeterProvider  metric.MeterProvider
	// Groups break the metrics down by prefixes of resource names, such as "billing/". By default,
	// metrics say nothing about resource names.
	//
	// Each metric gets the attribute fenced.group, whose value is the longest matching prefix, or
	// "other". A final "*" in a prefix is ignored in matching.
	//
	// Keep all resources of a DoAny call in one group. Services that share a lock must put it in
	// the same group, because the alert FencedHolderStuck matches a holder with its waiters by
	// group.
	Groups []string
	// LongHold is how long a lock may be held or waited for, or a periodic job be overdue, before an
	// alert fires. Set it above this service's longest normal hold time. It is exported as a metric
	// for the alert rules, and does not affect the locks. It must be at least a second. The default
	// is [DefaultLongHold].
	LongHold time.Duration
}

// Telemetry records spans and metrics. It is safe for concurrent use.
type Telemetry struct {
	tracer trace.Tracer
	groups []string // longest first
	instruments
	gauges
	stalls stallDetector
	stop   func()
}

// New starts to record the events of all stores in this process, so call it once. Give
// [Telemetry.Hooks] to each Locker. opts may be nil. Bad options are a
// [fencedstore.ErrInvalidArgument].
func New(opts *Options) (*Telemetry, error) {
	opts = cmp.Or(opts, &Options{})
	if len(opts.Groups) > MaxGroups || slices.Contains(opts.Groups, "") {
		return nil, &fencedstore.ArgumentError{Package: "otelfence", Name: "Options.Groups", Reason: "has more than MaxGroups entries, or an empty one"}
	}
	if opts.LongHold != 0 && opts.LongHold < time.Second {
		return nil, &fencedstore.ArgumentError{Package: "otelfence", Name: "Options.LongHold", Reason: "is less than a second; it is a time.Duration, such as 10 * time.Minute"}
	}
	t := &Telemetry{
		tracer: cmp.Or(opts.TracerProvider, otel.GetTracerProvider()).Tracer(scope),
		groups: slices.SortedFunc(slices.Values(opts.Groups), func(a, b string) int { return len(prefixOf(b)) - len(prefixOf(a)) }),
		stalls: stallDetector{remaining: map[string]time.Duration{}},
	}
	for i, group := range t.groups {
		t.groups[i] = strings.Clone(group)
	}
	meter := cmp.Or(opts.MeterProvider, otel.GetMeterProvider()).Meter(scope)
	if err := t.createInstruments(meter); err != nil {
		return nil, err
	}
	if err := t.createGauges(meter, cmp.Or(opts.LongHold, DefaultLongHold)); err != nil {
		return nil, err
	}
	t.stop = fencedstore.Observe(fencedstore.Observer{WriteRefused: t.onWriteRefused, OutcomeUnknown: t.onOutcomeUnknown, Evicted: t.onEvicted})
	return t, nil
}

// Close stops recording the events of stores. The providers stay open.
func (t *Telemetry) Close() { t.stop() }

func (t *Telemetry) onWriteRefused(ctx context.Context, f fencedstore.Fence, err error) {
	for class, reason := range refusalReasons {
		if errors.Is(err, class) {
			t.count(ctx, t.refusals, 1, f.Resource, reason)
			addEvent(ctx, "fenced.write_refused", spanAttributes(f, reason))
		}
	}
}

func (t *Telemetry) onOutcomeUnknown(ctx context.Context, err *fencedstore.UnknownOutcomeError) {
	t.count(ctx, t.unknown, 1, err.Fence.Resource)
	addEvent(ctx, "fenced.outcome_unknown", spanAttributes(err.Fence))
}

func (t *Telemetry) onEvicted(ctx context.Context, f fencedstore.Fence, sessions int) {
	t.count(ctx, t.evictions, sessions, f.Resource)
	addEvent(ctx, "fenced.evicted", spanAttributes(f, attribute.Int("fenced.sessions", sessions)))
}
