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

	"github.com/fenced-go/fenced/fencedlock"
)

type phaseKey struct {
	group    string
	election bool
}

func (t *Telemetry) phaseOf(w fencedlock.Wait) phaseKey {
	return phaseKey{t.groupOf(w.Resource), w.Election}
}

// phases has the start times of the waits, or of the holds, that are under way.
type phases struct {
	mu   sync.Mutex
	open map[phaseKey]*list.List // of time.Time
}

func (p *phases) begin(key phaseKey, began time.Time) (end func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open[key] == nil {
		p.open[key] = list.New()
	}
	starts := p.open[key]
	e := starts.PushBack(began)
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
	if starts == nil {
		return 0, 0
	}
	for e := starts.Front(); e != nil; e = e.Next() {
		began, _ := e.Value.(time.Time)
		oldest = max(oldest, time.Since(began))
	}
	return starts.Len(), oldest
}

type eventKey struct{ event, group, reason string }

// lastEvents has the time of each kind's last event. A counter cannot show an event from before
// the first scrape, nor one that brings a restarted process to its predecessor's count.
type lastEvents struct {
	mu    sync.Mutex
	times map[eventKey]time.Time

	uncollected chan struct{} // closed by the next collection; nil unless an incident awaits it
	collected   time.Time     // of the last collection with a new incident
}

func (l *lastEvents) record(key eventKey) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.times[key] = time.Now()
}

// recordIncident is mark for an event that WaitForScrape waits for.
func (l *lastEvents) recordIncident(key eventKey) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.times[key] = time.Now()
	if l.uncollected == nil {
		l.uncollected = make(chan struct{})
	}
}

func (l *lastEvents) at(key eventKey) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.times[key]
}

func (l *lastEvents) collection() (next <-chan struct{}, last time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.uncollected, l.collected
}

func (l *lastEvents) collect() map[eventKey]time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.uncollected != nil {
		close(l.uncollected)
		l.uncollected = nil
		l.collected = time.Now()
	}
	return maps.Clone(l.times)
}

// gauges are read at each collection.
type gauges struct {
	waits, holds phases
	blockers     phases // the waits, but of a set only the lock in its way
	lastEvents   lastEvents
}

// createGauges registers a callback and never removes it, because a job's last export may follow Close.
func (t *Telemetry) createGauges(meter metric.Meter, longHold time.Duration) error {
	t.waits.open = map[phaseKey]*list.List{}
	t.holds.open = map[phaseKey]*list.List{}
	t.lastEvents.times = map[eventKey]time.Time{}
	t.blockers.open = map[phaseKey]*list.List{}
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
				key := phaseKey{group, election}
				labels := groupLabels(group, electionKey.Bool(election))
				count, _ := t.waits.read(key)
				_, waited := t.blockers.read(key)
				_, held := t.holds.read(key)
				o.ObserveInt64(waiters, int64(count), labels)
				o.ObserveFloat64(waitAge, waited.Seconds(), labels)
				o.ObserveFloat64(holdAge, held.Seconds(), labels)
			}
		}
		for key, at := range t.lastEvents.collect() {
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
