package otelfence

import (
	"cmp"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/fenced-go/fenced/fencedlock"
)

type jobKey struct {
	resource string
	job      fencedlock.Job
}

type jobState struct {
	calls       int       // of Every that have not returned
	lastSuccess time.Time // or when the job was scheduled, if no success is known
	nextSuccess time.Time // when a success is expected
}

// jobs tracks the periodic jobs of this process.
type jobs struct {
	mu     sync.Mutex
	states map[jobKey]*jobState
}

func (j *jobs) add(key jobKey) (remove func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	// A job that has never succeeded runs at once. If it got a period, each deploy would postpone its alert.
	state := cmp.Or(j.states[key], &jobState{lastSuccess: time.Now(), nextSuccess: time.Now()})
	state.calls++
	j.states[key] = state
	return func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		state.calls--
		if state.calls == 0 {
			delete(j.states, key)
		}
	}
}

func (j *jobs) recordSuccess(key jobKey, due, at time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if state := j.states[key]; state != nil { // nil if the user has replaced our JobScheduled hook
		state.lastSuccess = at
		state.nextSuccess = periodAfter(key.job, at)
		if due.After(at) { // the job has a new schedule, and has had this period's run under the old one
			state.nextSuccess = periodAfter(key.job, due)
		}
	}
}

// periodAfter returns the time that is one period after t. Outside UTC it adds an hour, because the
// clocks may go back.
func periodAfter(job fencedlock.Job, t time.Time) time.Time {
	zone := cmp.Or(job.Location, time.UTC)
	if zone != time.UTC {
		t = t.Add(time.Hour)
	}
	if job.Months == 0 {
		return t.Add(job.Period)
	}
	// Months differ in length, so go back to the period that contains t. Count in local time, written as UTC.
	_, zoneOffset := t.In(zone).Zone()
	wall := t.UTC().Add(time.Duration(zoneOffset) * time.Second)
	span := time.Date(wall.Year()+1, time.January, 1, 0, 0, 0, 0, time.UTC)
	for dueIn(job, span).After(wall) {
		span = span.AddDate(0, -job.Months, 0)
	}
	nextDue := dueIn(job, span.AddDate(0, job.Months, 0))
	return t.Add(nextDue.Sub(dueIn(job, span)))
}

// dueIn returns when job is due in the job.Months months that begin at span. If these months are too
// short for job.Offset, the job is due on their last day, at the same time of day.
func dueIn(job fencedlock.Job, span time.Time) time.Time {
	toLastDay := span.AddDate(0, job.Months, -1).Sub(span)
	return span.Add(min(job.Offset, toLastDay+job.Offset%(24*time.Hour)))
}

// observeJobs reports the worst values of each name and group, because one job can run on many
// resources.
func (t *Telemetry) observeJobs(o metric.Observer, successAge, overdue metric.Float64Observable) {
	type series struct{ group, name string }
	type lag struct{ successAge, overdue time.Duration }
	worst := map[series]lag{}
	t.jobs.mu.Lock()
	defer t.jobs.mu.Unlock()
	for key, state := range t.jobs.states {
		s := series{t.groupOf(key.resource), key.job.Name}
		worst[s] = lag{max(worst[s].successAge, time.Since(state.lastSuccess)), max(worst[s].overdue, time.Since(state.nextSuccess))}
	}
	for s, l := range worst {
		labels := groupLabels(s.group, attribute.String("fenced.job", s.name))
		o.ObserveFloat64(successAge, l.successAge.Seconds(), labels)
		o.ObserveFloat64(overdue, l.overdue.Seconds(), labels)
	}
}
