package otelfence

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

const (
	groupKey   = attribute.Key("fenced.group")
	reasonKey  = attribute.Key("fenced.reason")
	outcomeKey = attribute.Key("fenced.outcome")
)

var (
	refusalReasons = map[error]attribute.KeyValue{
		fencedstore.ErrStale:       reasonKey.String("stale"),
		fencedstore.ErrFenceReused: reasonKey.String("reused"),
		fencedstore.ErrNotClaimed:  reasonKey.String("not_claimed"),
	}
	lossReasons = map[fencedlock.Reason]attribute.KeyValue{
		fencedlock.Expired:     reasonKey.String("expired"),
		fencedlock.Taken:       reasonKey.String("taken"),
		fencedlock.RenewFailed: reasonKey.String("renew_failed"),
		fencedlock.HeldTooLong: reasonKey.String("held_too_long"),
		fencedlock.Forced:      reasonKey.String("forced"),
		fencedlock.Closed:      reasonKey.String("closed"),
	}
	// secondsBuckets reach from a free lock to a nightly job.
	secondsBuckets = []float64{.001, .005, .025, .1, .25, 1, 2.5, 10, 30, 60, 300, 1800, 7200}
)

type instruments struct {
	waitTime, holdTime                             metric.Float64Histogram
	held                                           metric.Int64UpDownCounter
	acquireErrors, losses, renewalFailures, healed metric.Int64Counter
	refusals, evictions, unknown                   metric.Int64Counter
}

func (t *Telemetry) createInstruments(meter metric.Meter) (failed error) {
	histogram := func(name, help string) metric.Float64Histogram {
		h, err := meter.Float64Histogram(name, metric.WithDescription(help), metric.WithUnit("s"), metric.WithExplicitBucketBoundaries(secondsBuckets...))
		failed = errors.Join(failed, err)
		return h
	}
	counter := func(name, help string, reasons ...attribute.KeyValue) metric.Int64Counter {
		c, err := meter.Int64Counter(name, metric.WithDescription(help))
		if failed = errors.Join(failed, err); err == nil {
			t.startAtZero(c, reasons)
		}
		return c
	}
	t.held, failed = meter.Int64UpDownCounter("fenced.lock.held", metric.WithDescription("Locks that are held."))
	t.waitTime = histogram("fenced.lock.wait.duration", "Time to acquire a lock, claims included.")
	t.holdTime = histogram("fenced.lock.hold.duration", "Time from acquiring a lock to its release or loss.")
	t.acquireErrors = counter("fenced.lock.acquire_errors", "Acquires that failed, other than by contention or cancellation.")
	t.losses = counter("fenced.lock.losses", "Locks that ended before their release.", slices.Collect(maps.Values(lossReasons))...)
	t.renewalFailures = counter("fenced.lock.renewal_failures", "Renewals that failed.")
	t.healed = counter("fenced.lock.healed_fences", "Fences that were replaced because a store knew a higher one.")
	t.refusals = counter("fenced.store.refused_writes", "Writes that a store refused for their fence.", slices.Collect(maps.Values(refusalReasons))...)
	t.evictions = counter("fenced.store.evictions", "Sessions of older holders that claims have ended.")
	t.unknown = counter("fenced.unknown_outcomes", "Writes and acquires whose answer was lost.")
	return failed
}

// startAtZero creates every series, or Prometheus's increase would miss its first event.
func (t *Telemetry) startAtZero(c metric.Int64Counter, reasons []attribute.KeyValue) {
	for _, resource := range append([]string{""}, t.groups...) {
		if len(reasons) == 0 {
			c.Add(context.Background(), 0, t.labels(resource))
		}
		for _, reason := range reasons {
			c.Add(context.Background(), 0, t.labels(resource, reason))
		}
	}
}

func (t *Telemetry) labels(resource string, attrs ...attribute.KeyValue) metric.MeasurementOption {
	if i := slices.IndexFunc(t.groups, func(prefix string) bool { return strings.HasPrefix(resource, prefix) }); i >= 0 {
		attrs = append(attrs, groupKey.String(t.groups[i]))
	} else if len(t.groups) > 0 {
		attrs = append(attrs, groupKey.String("other"))
	}
	return metric.WithAttributes(attrs...)
}
