package otelfence

import (
	"container/list"
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
)

type phaseKey struct {
	group    string
	election bool
}

// phases has the start times of the waits, or of the holds, that are under way.
type phases struct {
	mu   sync.Mutex
	open map[phaseKey]*list.List // of time.Time, oldest first
}

func (p *phases) begin(key phaseKey) (end func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open[key] == nil {
		p.open[key] = list.New()
	}
	starts := p.open[key]
	e := starts.PushBack(time.Now())
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		starts.Remove(e)
	}
}

func (p *phases) read(key phaseKey) (count int, oldest time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	starts := p.open[key]
	if starts == nil || starts.Len() == 0 {
		return 0, 0
	}
	began, _ := starts.Front().Value.(time.Time)
	return starts.Len(), time.Since(began)
}

type eventKey struct{ event, group, reason string }

// lastEvents has the time of each kind's last event. A counter cannot show an event from before
// the first scrape, nor one that brings a restarted process to its predecessor's count.
type lastEvents struct {
	mu    sync.Mutex
	times map[eventKey]time.Time
}

func (l *lastEvents) mark(key eventKey) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.times[key] = time.Now()
}

func (l *lastEvents) read() map[eventKey]time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.times)
}

// gauges are read at each collection.
type gauges struct {
	waits, holds phases
	lastEvents   lastEvents
}

// createGauges registers callbacks for good, because a job's last export may follow Close.
func (t *Telemetry) createGauges(meter metric.Meter, longHold time.Duration) error {
	t.waits.open, t.holds.open, t.lastEvents.times = map[phaseKey]*list.List{}, map[phaseKey]*list.List{}, map[eventKey]time.Time{}
	waiters, failed := meter.Int64ObservableUpDownCounter("fenced.lock.waiters", metric.WithDescription("Locks that are being acquired."), metric.WithUnit("{lock}"))
	seconds := func(name, help string) metric.Float64ObservableGauge {
		g, err := meter.Float64ObservableGauge(name, metric.WithDescription(help), metric.WithUnit("s"))
		failed = errors.Join(failed, err)
		return g
	}
	waitAge := seconds("fenced.lock.wait.age", "Age of the oldest wait that is under way.")
	holdAge := seconds("fenced.lock.hold.age", "Age of the oldest lock that is held.")
	threshold := seconds("fenced.lock.hold.threshold", "Age from which a hold or a wait is too long.")
	lastEvent := seconds("fenced.last_event.time", "Unix time of the last event of a kind.")
	if failed != nil {
		return failed
	}
	_, err := meter.RegisterCallback(func(_ context.Context, o metric.Observer) error {
		o.ObserveFloat64(threshold, longHold.Seconds())
		for _, group := range t.allGroups() {
			for _, election := range []bool{false, true} {
				key, labels := phaseKey{group, election}, groupLabels(group, electionKey.Bool(election))
				count, waited := t.waits.read(key)
				_, held := t.holds.read(key)
				o.ObserveInt64(waiters, int64(count), labels)
				o.ObserveFloat64(waitAge, waited.Seconds(), labels)
				o.ObserveFloat64(holdAge, held.Seconds(), labels)
			}
		}
		for key, at := range t.lastEvents.read() {
			attrs := []attribute.KeyValue{eventNameKey.String(key.event)}
			if key.reason != "" {
				attrs = append(attrs, reasonKey.String(key.reason))
			}
			o.ObserveFloat64(lastEvent, float64(at.UnixMilli())/1000, groupLabels(key.group, attrs...))
		}
		return nil
	}, waiters, waitAge, holdAge, threshold, lastEvent)
	return err
}
