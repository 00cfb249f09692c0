package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
)

// wantJobs expects what InspectJobs tells of each job, as its name, its success and its next period.
func (f *fleet) wantJobs(want ...string) {
	f.t.Helper()
	var got []string
	err := f.locker().InspectJobs(f.t.Context(), f.resource, func(name string, succeeded, next time.Time) {
		if succeeded.IsZero() {
			got = append(got, name+" never "+next.Format("02T15:04"))
		} else {
			got = append(got, fmt.Sprint(name, " ", succeeded.Format("02T15:04"), " ", next.Format("02T15:04")))
		}
	})
	if err != nil || !slices.Equal(got, want) {
		f.t.Errorf("got %q and %v, want %q", got, err, want)
	}
}

func TestInspectJobsTellsTheLatestSuccessOfEachName(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.resource = "r*{[x]}"
		f.wantJobs()
		for _, name := range []string{"latest", "b", "a/b", "{*}:lock", "failing"} {
			job := f.sibling()
			job.resource = f.resource
			job.job.Name = name
			if name == "failing" {
				job.fn = failAlways
			}
			job.start()
			pass(time.Minute)
		}
		f.sibling().start() // on another resource
		f.wantJobs("a/b 01T00:02 01T01:00", "b 01T00:01 01T01:00", "failing never 01T00:00", "latest 01T00:00 01T01:00", "{*}:lock 01T00:03 01T01:00")
	})
}

func TestInspectJobsFollowsAChangeOfTheSchedule(t *testing.T) {
	t.Parallel()
	onEachFleet(t, dailyAt(1), func(f *fleet) {
		stop := f.start()
		pass(90 * time.Minute)
		f.wantJobs("j 01T01:00 02T01:00")
		f.deploy(stop, dailyAt(2))
		pass(time.Hour)
		f.wantJobs("j 01T01:00 02T02:00")
	})
}

func TestInspectJobsShowsThatANewScheduleIsDue(t *testing.T) {
	t.Parallel()
	onEachFleet(t, daily, func(f *fleet) {
		stop := f.start()
		pass(5 * time.Hour)
		stop()
		f.fn = failAlways
		f.deploy(stop, hourly)
		pass(3 * time.Hour)
		f.wantJobs("j 01T00:00 01T05:00")
	})
}

func TestInspectJobsLearnsOfAMissedSuccessAtTheNextStart(t *testing.T) {
	t.Parallel()
	onEachFleet(t, daily, func(f *fleet) {
		stop := f.start()
		pass(time.Hour)
		f.d.fault(func(_ context.Context, c *backendtest.Call) error {
			if strings.Contains(c.Keys.Lock, "/latest/") && c.Op != backendtest.Inspect {
				return backendtest.ErrDown
			}
			return nil
		})
		pass(day)
		f.d.fault(nil)
		f.wantJobs("j 01T00:00 02T00:00")
		f.deploy(stop, daily)
		pass(time.Minute)
		f.wantJobs("j 02T00:00 03T00:00")
	})
}

func TestInspectJobsRecoversFromAClockThatWasAhead(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		ahead := f.sibling()
		ahead.clock.step(10 * day)
		stop := ahead.start()
		pass(time.Minute)
		stop()
		f.start()
		pass(time.Minute)
		f.wantRuns("01T00")
		f.wantJobs("j 01T00:01 01T01:00")
	})
}

func TestInspectJobsNeedsNoMajorityForASuccess(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, fakeQuorum(3), hourly)
		down := func(context.Context, *backendtest.Call) error { return backendtest.ErrDown }
		stop := f.start()
		pass(time.Minute)
		f.d[:1].fault(down)
		pass(time.Hour)
		stop()
		f.d[:1].fault(nil)
		f.d[1:2].fault(down)
		f.wantJobs("j 01T01:00 01T02:00")
	})
}

func TestInspectJobsScansOnlyForAResourceWithJobs(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		requests := f.countRequests()
		f.wantJobs()
		if n := requests.Load(); n != int64(len(f.d)) {
			f.t.Errorf("got %d requests, want one for each node", n)
		}
	})
}

func TestInspectJobsNamesItsFailures(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		l := f.locker()
		ctx := f.t.Context()
		ignore := func(string, time.Time, time.Time) {}
		f.outage(time.Minute)
		for _, c := range []struct{ got, want error }{
			{l.InspectJobs(ctx, "r", nil), ErrInvalidArgument},
			{l.InspectJobs(ctx, "", ignore), ErrInvalidArgument},
			{l.InspectJobs(ctx, "r", ignore), ErrUnavailable},
		} {
			if !errors.Is(c.got, c.want) {
				f.t.Errorf("got %v, want %v", c.got, c.want)
			}
		}
	})
}
