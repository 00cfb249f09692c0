package fencedlock

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
)

func dailyAt(hour int) Job {
	return Job{Name: "j", Period: day, Offset: time.Duration(hour) * time.Hour}
}

// deploy replaces all replicas by two with the given job.
func (f *fleet) deploy(stop func(), job Job) {
	stop()
	f.job = job
	f.startMany(2)
}

type move struct {
	from, to Job
	at       time.Duration // the time of the deploy on 1 January
	runs     []string      // from the deploy until 3 January, 0:30
}

func checkMoves(t *testing.T, moves map[string]move) {
	t.Helper()
	for name, c := range moves {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachFleet(t, c.from, func(f *fleet) {
				stop := f.start()
				pass(c.at)
				before := f.runs()
				f.deploy(stop, c.to)
				pass(2*day + 30*time.Minute - c.at)
				f.wantRuns(append(before, c.runs...)...)
			})
		})
	}
}

func TestEveryRepeatsNoRunAfterAChangeOfItsSchedule(t *testing.T) {
	t.Parallel()
	const halfPastOne = 90 * time.Minute
	checkMoves(t, map[string]move{
		"later":                    {dailyAt(1), dailyAt(2), 15 * time.Hour, []string{"02T02"}},
		"earlier":                  {dailyAt(2), dailyAt(1), 15 * time.Hour, []string{"02T01"}},
		"later, between the two":   {dailyAt(1), dailyAt(2), halfPastOne, []string{"02T02"}},
		"earlier, between the two": {dailyAt(2), dailyAt(1), halfPastOne, []string{"01T01", "02T01"}},
		"later, before both":       {dailyAt(1), dailyAt(2), 30 * time.Minute, []string{"01T02", "02T02"}},
		"back over midnight":       {dailyAt(1), dailyAt(23), 15 * time.Hour, []string{"01T23", "02T23"}},
		"on over midnight":         {dailyAt(23), dailyAt(1), 15 * time.Hour, []string{"01T01", "02T01"}}, // no date is skipped
		"to the next week":         {Job{Name: "j", Period: 7 * day, Offset: 5 * day}, Job{Name: "j", Period: 7 * day}, 15 * time.Hour, []string{"03T00"}},
		"longer period":            {dailyAt(1), Job{Name: "j", Period: 7 * day}, 15 * time.Hour, []string{"03T00"}},
		"shorter period":           {dailyAt(1), Job{Name: "j", Period: 12 * time.Hour}, 15 * time.Hour, []string{"01T12", "02T00", "02T12", "03T00"}},
		// The last daily run is only ten hours before the week, but does not stand for it.
		"longer period that begins soon": {dailyAt(14), Job{Name: "j", Period: 7 * day, Offset: 6 * day}, 15 * time.Hour, []string{"02T00"}},
	})
}

func TestEveryRunsANewScheduleAtOnceIfTheOldOneHasFailed(t *testing.T) {
	t.Parallel()
	onEachFleet(t, dailyAt(1), func(f *fleet) {
		stop := f.start()
		pass(time.Minute)
		stop()
		broken := f.sibling()
		broken.fn = failAlways
		stop = broken.start()
		pass(15 * time.Hour)
		f.deploy(stop, dailyAt(2))
		pass(time.Minute)
		f.wantRuns("31T01", "01T02")
	})
}

func TestEveryRunsAScheduleThatReturnsBesideAnother(t *testing.T) {
	t.Parallel()
	onEachFleet(t, dailyAt(17), func(f *fleet) {
		stop := f.start()
		pass(time.Minute)
		stop()
		morning := f.sibling()
		morning.job = dailyAt(9)
		morning.start()
		pass(4*day + 18*time.Hour)
		f.start()
		pass(time.Minute)
		f.wantRuns("31T17", "04T17", "05T17")
		f.wantLog("has skipped periods")
	})
}

func TestEveryRunsTwoSchedulesOfOneName(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		pass(15 * time.Hour)
		for range 3 { // no replica is running when a job is due
			for _, job := range []Job{dailyAt(14), dailyAt(6)} {
				f.job = job
				stop := f.start()
				pass(time.Hour)
				stop()
			}
			pass(22 * time.Hour)
		}
		f.wantRuns("01T14", "02T14", "02T06", "03T14", "03T06")
		f.wantLog("has a new schedule", "next=2000-01-02T06")
	})
}

func TestEveryTakesNoScheduleOfItsOwnLockerForAnOldOne(t *testing.T) {
	t.Parallel()
	onEachFleet(t, dailyAt(6), func(f *fleet) {
		pass(10 * time.Hour)
		l := f.locker()
		f.startOn(l)
		pass(time.Minute)
		afternoon := f.sibling()
		afternoon.job = dailyAt(14)
		afternoon.startOn(l)
		pass(day)
		f.wantRuns("01T06", "02T06")
		afternoon.wantRuns("31T14", "01T14")
		f.wantLog()
	})
}

func TestEveryTakesNoSuccessOfAnotherScheduleForAFailingOne(t *testing.T) {
	t.Parallel()
	onEachFleet(t, daily, func(f *fleet) {
		broken := f.sibling()
		broken.fn = failAlways
		stop := broken.start()
		pass(time.Minute)
		other := f.sibling()
		other.job = hourly
		other.start()
		pass(5 * time.Hour)
		f.deploy(stop, daily)
		pass(time.Minute)
		f.wantRuns("01T00")
	})
}

func TestEveryLogsOnlyItsFirstStart(t *testing.T) {
	t.Parallel()
	onEachFleet(t, dailyAt(2), func(f *fleet) {
		f.level = slog.LevelInfo
		pass(15 * time.Hour)
		stop := f.start()
		pass(time.Minute)
		f.deploy(stop, f.job)
		pass(day)
		f.wantLog("level=INFO", "its current period runs now", "due=2000-01-01T02", "next=2000-01-02T02")
		if lines := f.countInLog("job=j"); lines != 1 {
			f.t.Errorf("got %d lines about the job, want 1", lines)
		}
	})
}

func TestEveryWarnsOnceOfAClockThatIsAhead(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		period, lead time.Duration
		warnings     int
	}{
		"within the period":      {time.Hour, 5 * time.Minute, 1},
		"by many periods":        {10 * time.Second, 5 * time.Minute, 1},
		"by less than the limit": {time.Hour, 50 * time.Second, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachFleet(t, Job{Name: "j", Period: c.period}, func(f *fleet) {
				f.start()
				pass(time.Second)
				ahead := f.sibling()
				ahead.clock.step(c.lead)
				ahead.start()
				pass(4 * c.period)
				if got := f.countInLog("clock is ahead"); got != c.warnings || ahead.countInLog("clock is ahead") > 0 {
					f.t.Errorf("got %d warnings, want %d, and none from the replica that is ahead", got, c.warnings)
				}
			})
		})
	}
}

func TestEveryRunsOrLogsTheDatesThatAMoveLeavesOpen(t *testing.T) {
	t.Parallel()
	inTokyo := Job{Name: "j", Period: day, Offset: 2 * time.Hour, Location: time.FixedZone("Tokyo", 9*60*60)}
	for name, c := range map[string]struct {
		from, to  Job
		down      time.Duration // from 1 January, 22:30
		runs, log []string
	}{
		"east":                     {dailyAt(22), inTokyo, 20 * time.Hour, []string{"02T02", "03T02"}, nil},
		"after a day":              {dailyAt(1), dailyAt(2), day + 5*time.Hour, []string{"02T02", "03T02"}, nil},
		"after days":               {dailyAt(1), dailyAt(2), 3*day + 5*time.Hour, []string{"04T02", "05T02"}, []string{"has skipped periods", "from=2000-01-02T02", "until=2000-01-04T02"}},
		"from a date with success": {hourly, daily, 5 * time.Hour, []string{"02T00"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachFleet(t, c.from, func(f *fleet) {
				stop := f.start()
				pass(22*time.Hour + 30*time.Minute)
				stop()
				pass(c.down)
				before := f.runs()
				f.deploy(stop, c.to)
				pass(time.Minute)
				f.wantRuns(append(before, c.runs...)...)
				f.wantLog(c.log...)
			})
		})
	}
}

func (f *fleet) wipeRedis() { f.d.each((*backendtest.Memory).Wipe) }

func TestEveryRestoresASuccessThatRedisHasLost(t *testing.T) {
	t.Parallel()
	onEachFleet(t, Job{Name: "j", Months: 1}, func(f *fleet) {
		f.level = slog.LevelInfo
		stop := f.start()
		pass(time.Hour)
		for range 2 { // the second time, no running replica has run the job itself
			f.wipeRedis()
			pass(16 * time.Minute)
			f.wantJobs("j 01T00:00 01T00:00")
			stop()
			stop = f.startMany(2)
			pass(time.Hour)
			f.wantRuns("01T00")
		}
		f.wantLog("level=INFO", "is recorded again", "due=2000-01-01T00")
	})
}

func TestEveryIsOnTimeIfRedisRefusesToRestoreASuccess(t *testing.T) {
	t.Parallel()
	onEachFleet(t, Job{Name: "j", Period: 2 * time.Hour}, func(f *fleet) {
		f.ttl = 3 * time.Hour // a write tries for that long
		f.start()
		pass(time.Minute)
		f.wipeRedis()
		f.d.fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op != backendtest.Inspect && strings.Contains(c.Keys.Lock, "/done/2000-01-01T00") {
				return backendtest.ErrDown
			}
			return nil
		})
		pass(2*time.Hour - time.Minute + time.Second)
		f.wantRuns("01T00", "01T02")
	})
}

func TestWaitingJobSendsFewRequests(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		job   Job
		wait  time.Duration
		limit int64 // for each node
	}{
		"daily":  {daily, day, 200},
		"hourly": {hourly, 59 * time.Minute, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachFleet(t, c.job, func(f *fleet) {
				f.start()
				pass(30 * time.Second)
				requests := f.countRequests()
				pass(c.wait)
				if got := requests.Load() / int64(len(f.d)); got > c.limit {
					f.t.Errorf("got %d requests, want at most %d", got, c.limit)
				}
			})
		})
	}
}

func TestEveryRestoresASuccessThatMostNodesHaveLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, fakeQuorum(3), daily)
		stop := f.start()
		for _, node := range f.d[:2] {
			pass(time.Hour)
			node.Wipe()
		}
		pass(time.Hour)
		f.d[2:].fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		f.deploy(stop, daily)
		pass(time.Minute)
		f.wantRuns("01T00")
	})
}
