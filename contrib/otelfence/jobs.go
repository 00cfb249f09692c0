package otelfence

import (
	"cmp"
	"context"
	"errors"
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
	calls       int // of Every that have not returned
	scheduled   time.Time
	lastSuccess time.Time // zero if none is known
}

// jobs tracks the periodic jobs of this process.
type jobs struct {
	mu     sync.Mutex
	states map[jobKey]*jobState
}

func (j *jobs) add(key jobKey) (remove func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	state := cmp.Or(j.states[key], &jobState{scheduled: time.Now()})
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

func (j *jobs) recordSuccess(key jobKey, at time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if state := j.states[key]; state != nil { // nil if the user has replaced our JobScheduled hook
		state.lastSuccess = at
	}
}

func (t *Telemetry) createJobGauges(meter metric.Meter) error {
	t.jobs.states = map[jobKey]*jobState{}
	successAge, ageErr := meter.Float64ObservableGauge("fenced.job.success.age", metric.WithDescription("Time since a periodic job last succeeded."), metric.WithUnit("s"))
	overdue, overdueErr := meter.Float64ObservableGauge("fenced.job.overdue", metric.WithDescription("Time by which that age exceeds the period."), metric.WithUnit("s"))
	if err := errors.Join(ageErr, overdueErr); err != nil {
		return err
	}
	_, err := meter.RegisterCallback(func(_ context.Context, o metric.Observer) error {
		for series, lag := range t.jobLags() {
			labels := groupLabels(series.group, attribute.String("fenced.job", series.name))
			o.ObserveFloat64(successAge, lag.successAge.Seconds(), labels)
			o.ObserveFloat64(overdue, lag.overdue.Seconds(), labels)
		}
		return nil
	}, successAge, overdue)
	return err
}

type (
	jobSeries struct{ group, name string }
	jobLag    struct{ successAge, overdue time.Duration }
)

// jobLags returns the worst lag in each series, because jobs of one name can run on many resources.
func (t *Telemetry) jobLags() map[jobSeries]jobLag {
	t.jobs.mu.Lock()
	defer t.jobs.mu.Unlock()
	lags := map[jobSeries]jobLag{}
	for key, state := range t.jobs.states {
		series := jobSeries{t.groupOf(key.resource), key.job.Name}
		age := time.Since(cmp.Or(state.lastSuccess, state.scheduled))
		worst := lags[series]
		lags[series] = jobLag{max(worst.successAge, age), max(worst.overdue, age-key.job.Period)}
	}
	return lags
}
