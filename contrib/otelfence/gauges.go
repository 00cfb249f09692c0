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
	return phaseKey{t.groupOf(w.Resource), isStandby(w)}
}

// holdPhaseOf is phaseOf for the hold that follows w. Only a leader's hold may last without an alert:
// the run of a periodic job is an ordinary hold, although its wait is a standby's.
func (t *Telemetry) holdPhaseOf(resource string, w fencedlock.Wait) phaseKey {
	return phaseKey{t.groupOf(resource), w.Election}
}

// isStandby reports whether the caller waits to replace another replica, so that a long wait is normal.
func isStandby(w fencedlock.Wait) bool { return w.Election || w.Periodic }

// phases tracks the locks that are currently in one state: being acquired, or being held. The
// gauges report how many there are, and the age of the oldest.
type phases struct {
	mu   sync.Mutex
	open map[phaseKey]*list.List // the elements are start times (time.Time)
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

// lastEvents records when each kind of event last happened. Counters are not enough for alerts:
// Prometheus sees no increase if an event precedes the first scrape, or if a restarted process
// reaches the same count as before.
type lastEvents struct {
	mu    sync.Mutex
	times map[eventKey]time.Time

	// uncollected is closed at the next metrics collection, to wake WaitForScrape. It is nil if
	// there is nothing to wait for.
	uncollected chan struct{}
	// collected is when uncollected was last closed. WaitForScrape waits a little beyond this time,
	// so that the exporter can send the metrics.
	collected time.Time
}

func (l *lastEvents) record(key eventKey) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.times[key] = time.Now()
}

// recordIncident records an event's time, and makes WaitForScrape wait until the event is
// collected.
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

// gauges holds the state that the observable instruments report at each metrics collection.
type gauges struct {
	waits, holds phases
	// blockers feeds fenced.lock.wait.age. A multi-lock acquire has an entry in waits for each of
	// its locks, but in blockers only for the lock that currently blocks it.
	blockers   phases
	lastEvents lastEvents
	jobs       jobs
}

// createGauges creates the observable instruments. They stay registered after [Telemetry.Close], so
// that a process can still export them as it exits.
func (t *Telemetry) createGauges(meter metric.Meter, longHold time.Duration) error {
	t.waits.open = map[phaseKey]*list.List{}
	t.holds.open = map[phaseKey]*list.List{}
	t.lastEvents.times = map[eventKey]time.Time{}
	t.blockers.open = map[phaseKey]*list.List{}
	t.jobs.states = map[jobKey]*jobState{}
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
	successAge := seconds("fenced.job.success.age", "Time since a periodic job last succeeded.")
	overdue := seconds("fenced.job.overdue", "Time by which a periodic job's next success is late.")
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
		t.observeJobs(o, successAge, overdue)
		for key, at := range t.lastEvents.collect() {
			attrs := []attribute.KeyValue{eventNameKey.String(key.event)}
			if key.reason != "" {
				attrs = append(attrs, reasonKey.String(key.reason))
			}
			o.ObserveFloat64(lastEvent, float64(at.UnixMilli())/1000, groupLabels(key.group, attrs...))
		}
		return nil
	}, waiters, waitAge, holdAge, threshold, lastEvent, successAge, overdue)
	return err
}
