package otelfence_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// schedule runs a job until stop is called.
func (s *service) schedule(t *testing.T, resource string, job fencedlock.Job, fn func(context.Context) error) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		_ = s.Every(ctx, resource, job, nil, func(ctx context.Context, _ fencedstore.Fence, _ time.Time) error { return fn(ctx) })
	})
	stop = func() {
		cancel()
		wg.Wait()
	}
	t.Cleanup(stop)
	return stop
}

func TestJobIsOverdueWhileItFailsOnOneResource(t *testing.T) {
	s := newService(t)
	job := fencedlock.Job{Name: "billing", Period: time.Second}
	var isMended atomic.Bool
	stopHealthy := s.schedule(t, "a", job, func(context.Context) error { return nil })
	stopFailing := s.schedule(t, "b", job, func(context.Context) error {
		if isMended.Load() {
			return nil
		}
		return errors.New("a bad item")
	})
	s.wantMetrics(t, `job.overdue{fenced.job=billing} [2-9]\..*`, `job.success.age{fenced.job=billing} [3-9]\..*`)
	isMended.Store(true)
	s.wantMetrics(t, "job.overdue{fenced.job=billing} 0", `job.success.age{fenced.job=billing} 0\..*`)
	stopHealthy()
	stopFailing()
	if metrics := s.collect(t); strings.Contains(metrics, "fenced.job") {
		t.Errorf("a job that has been stopped is still exported: %s", metrics)
	}
}

func TestRestartedReplicaKnowsThatItsJobIsOverdue(t *testing.T) {
	s := newService(t)
	hooks := s.telemetry.Hooks(nil)
	job := fencedlock.Job{Name: "billing", Period: time.Hour}
	defer hooks.JobScheduled(t.Context(), "r", job)()
	hooks.JobScheduled(t.Context(), "r", job)()                   // a second call of Every has ended
	s.wantMetrics(t, "job.overdue{fenced.job=billing} "+positive) // no success is known
	hooks.JobSucceeded(t.Context(), "r", job, time.Time{}, time.Now().Add(-3*time.Hour))
	s.wantMetrics(t, `job.overdue{fenced.job=billing} 72\d\d(\..*)?`)
}

func TestCalendarJobIsOverdueAfterItsOwnPeriod(t *testing.T) {
	const day = 24 * time.Hour
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		job             fencedlock.Job
		due, at, expect string
	}{
		"long month":  {fencedlock.Job{Months: 1}, "2000-03-01T00:00:00Z", "2000-03-01T00:05:00Z", "2000-04-01T00:05:00Z"},
		"short month": {fencedlock.Job{Months: 1}, "2000-02-01T00:00:00Z", "2000-02-01T00:05:00Z", "2000-03-01T00:05:00Z"},
		"quarter":     {fencedlock.Job{Months: 3, Offset: 45 * day}, "2001-02-15T00:00:00Z", "2001-02-15T00:05:00Z", "2001-05-16T00:05:00Z"},
		"local month": {fencedlock.Job{Months: 1, Location: berlin}, "2000-10-01T00:00:00+02:00", "2000-10-01T00:05:00+02:00", "2000-11-01T00:05:00+01:00"},
		"long day":    {fencedlock.Job{Period: day, Location: berlin}, "2000-10-29T00:00:00+02:00", "2000-10-29T00:05:00+02:00", "2000-10-30T00:05:00+01:00"},
		"moved job":   {fencedlock.Job{Period: day, Offset: 12 * time.Hour}, "2000-01-02T12:00:00Z", "2000-01-02T09:00:00Z", "2000-01-03T12:00:00Z"},

		// A period that is too short for its Offset begins on its last day.
		"end of January":          {fencedlock.Job{Months: 1, Offset: 30 * day}, "2001-01-31T00:00:00Z", "2001-01-31T00:05:00Z", "2001-02-28T00:05:00Z"},
		"end of February":         {fencedlock.Job{Months: 1, Offset: 30 * day}, "2001-02-28T00:00:00Z", "2001-02-28T00:05:00Z", "2001-03-31T00:05:00Z"},
		"end of December":         {fencedlock.Job{Months: 1, Offset: 30 * day}, "2000-12-31T00:00:00Z", "2001-01-01T00:05:00Z", "2001-02-01T00:05:00Z"},
		"before a leap day":       {fencedlock.Job{Months: 1, Offset: 30 * day}, "2004-01-31T00:00:00Z", "2004-01-31T00:05:00Z", "2004-02-29T00:05:00Z"},
		"leap day":                {fencedlock.Job{Months: 1, Offset: 30 * day}, "2004-02-29T00:00:00Z", "2004-02-29T00:05:00Z", "2004-03-31T00:05:00Z"},
		"29th":                    {fencedlock.Job{Months: 1, Offset: 28 * day}, "2001-02-28T00:00:00Z", "2001-02-28T00:05:00Z", "2001-03-29T00:05:00Z"},
		"29th in a leap year":     {fencedlock.Job{Months: 1, Offset: 28 * day}, "2004-02-29T00:00:00Z", "2004-02-29T00:05:00Z", "2004-03-29T00:05:00Z"},
		"30th at noon":            {fencedlock.Job{Months: 1, Offset: 29*day + 12*time.Hour}, "2001-02-28T12:00:00Z", "2001-02-28T12:05:00Z", "2001-03-30T12:05:00Z"},
		"end of a quarter":        {fencedlock.Job{Months: 3, Offset: 91 * day}, "2001-06-30T00:00:00Z", "2001-06-30T00:05:00Z", "2001-09-30T00:05:00Z"},
		"end of a short quarter":  {fencedlock.Job{Months: 3, Offset: 91 * day}, "2001-03-31T00:00:00Z", "2001-03-31T00:05:00Z", "2001-06-30T00:05:00Z"},
		"late in a quarter":       {fencedlock.Job{Months: 3, Offset: 91 * day}, "2001-03-31T00:00:00Z", "2001-05-10T00:05:00Z", "2001-08-09T00:05:00Z"},
		"end of a year":           {fencedlock.Job{Months: 12, Offset: 365 * day}, "2003-12-31T00:00:00Z", "2003-12-31T00:05:00Z", "2004-12-31T00:05:00Z"},
		"end of a leap year":      {fencedlock.Job{Months: 12, Offset: 365 * day}, "2004-12-31T00:00:00Z", "2004-12-31T00:05:00Z", "2005-12-31T00:05:00Z"},
		"end of a local February": {fencedlock.Job{Months: 1, Offset: 30 * day, Location: berlin}, "2001-02-28T00:00:00+01:00", "2001-02-28T00:05:00+01:00", "2001-03-31T01:05:00+01:00"},
		// The clocks go back during the run, so they show an earlier time at its end than at its start.
		"30th in a repeated hour": {fencedlock.Job{Months: 1, Offset: 29*day + 150*time.Minute, Location: berlin}, "2005-10-30T02:30:00+02:00", "2005-10-30T02:10:00+01:00", "2005-11-30T03:10:00+01:00"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newService(t)
			hooks := s.telemetry.Hooks(nil)
			parse := func(text string) time.Time {
				parsed, err := time.Parse(time.RFC3339, text)
				if err != nil {
					t.Fatal(err)
				}
				return parsed
			}
			c.job.Name = "billing"
			defer hooks.JobScheduled(t.Context(), "r", c.job)()
			hooks.JobSucceeded(t.Context(), "r", c.job, parse(c.due), parse(c.at))
			_, rest, _ := strings.Cut(s.collect(t), "job.overdue{fenced.job=billing} ")
			var seconds float64
			if _, err := fmt.Sscan(rest, &seconds); err != nil {
				t.Fatal(err)
			}
			since := time.Now().Add(-time.Duration(seconds) * time.Second)
			if since.Sub(parse(c.expect)).Abs() > 10*time.Minute {
				t.Errorf("the job is overdue since %v, want %s", since, c.expect)
			}
		})
	}
}

func TestRunIsAnOrdinaryHoldAndItsStandbyNoSlowWaiter(t *testing.T) {
	s := newService(t)
	finish := make(chan struct{})
	for _, name := range []string{"billing", "reminders"} {
		s.schedule(t, "r", fencedlock.Job{Name: name, Period: 366 * 24 * time.Hour}, func(ctx context.Context) error {
			select {
			case <-finish:
			case <-ctx.Done():
			}
			return nil
		})
	}
	s.wantMetrics(t, "lock.hold.age{fenced.election=false} "+positive, "lock.waiters{fenced.election=true} 1", "lock.waiters{fenced.election=false} 0")
	close(finish)
	// The record of the success is no lock, and no incident.
	s.wantMetrics(t, "lock.wait.duration{fenced.election=true,fenced.outcome=acquired} 2", "lock.hold.duration{} 2", "lock.held{} 0",
		"lock.losses{fenced.reason=held_too_long} 0", "lock.acquire_errors{} 0")
}
