package fencedlock

import (
	"archive/zip"
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// allZones returns the zones of Go's copy of the tz database.
func allZones(t *testing.T) (zones []*time.Location) {
	t.Helper()
	root, err := exec.CommandContext(t.Context(), "go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	archive, err := zip.OpenReader(filepath.Join(strings.TrimSpace(string(root)), "lib", "time", "zoneinfo.zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = archive.Close() }()
	for _, file := range archive.File {
		data, err := fs.ReadFile(archive, file.Name)
		if err != nil {
			t.Fatal(err)
		}
		zone, err := time.LoadLocationFromTZData(file.Name, data)
		if err != nil {
			t.Fatal(err)
		}
		zones = append(zones, zone)
	}
	return zones
}

// calendarUnit numbers the job's local day, week or months at t, without the code under test.
func calendarUnit(job Job, t time.Time) int {
	year, month, date := t.In(job.Location).Date()
	if job.Months != 0 {
		return (year*12 + int(month) - 1) / job.Months
	}
	sinceMonday := time.Date(year, month, date, 0, 0, 0, 0, time.UTC).Sub(time.Date(1900, 1, 8, 0, 0, 0, 0, time.UTC))
	return int(sinceMonday / job.Period)
}

func checkPeriod(t *testing.T, job Job, due, next time.Time, random *rand.Rand) {
	t.Helper()
	fail := func(what string) { t.Fatalf("%+v: %s: %v is followed by %v", job, what, due, next) }
	if !next.After(due) || next.Location() != job.Location {
		fail("wrong order or zone")
	}
	if !job.previous(next).Equal(due) {
		fail("the way back leads to another period")
	}
	for _, inside := range []time.Duration{0, time.Duration(random.Int64N(int64(next.Sub(due)))), next.Sub(due) - 1} {
		if !job.periodAt(due.Add(inside)).Equal(due) {
			fail("an instant has another period")
		}
	}
	if step := calendarUnit(job, next) - calendarUnit(job, due); step != 1 {
		for at := due; at.Before(next); at = at.Add(time.Minute) {
			if step != 2 || calendarUnit(job, at) == calendarUnit(job, due)+1 {
				fail("a day, week or month has no period, or two")
			}
		}
	}
	clock := time.Time{}.Add(job.Offset).Format(time.TimeOnly)
	_, east := next.Zone()
	_, eastBefore := next.Add(-day).Zone()
	_, eastAfter := next.Add(day).Zone()
	mayBeSkipped := eastAfter > eastBefore
	if !mayBeSkipped && next.Format(time.TimeOnly) != clock {
		fail("wrong time of day")
	}
	wentBack := time.Duration(eastBefore-east) * time.Second
	if wentBack > 0 && next.Add(-wentBack).Format(time.DateTime) == next.Format(time.DateTime) {
		fail("the second of two equal times")
	}
}

func TestEachLocalDayWeekAndMonthHasOnePeriodInEveryZone(t *testing.T) {
	t.Parallel()
	// These have the skipped dates of 1994 and 2011, changes at 0:01, and a leap year beyond the tables.
	years := []int{1994, 2010, 2011, 2027, 2028, 2040}
	if testing.Short() {
		years = []int{2011}
	}
	random := rand.New(rand.NewPCG(23, 1))
	zones := allZones(t)
	periods := 0
	for _, zone := range zones {
		jobs := []Job{{Period: day}, {Period: day, Offset: 150 * time.Minute}, {Period: day, Offset: day - 30*time.Minute}, {Months: 1}}
		for _, job := range []Job{{Period: day}, {Period: 2 * day}, {Period: 7 * day}, {Months: 1}, {Months: 3}, {Months: 12}} {
			job.Offset = time.Duration(random.Int64N(int64(job.shortestSpan()))).Truncate(time.Minute)
			jobs = append(jobs, job)
		}
		for _, job := range jobs {
			job.Location = zone
			for _, year := range years {
				for due := job.periodAt(time.Date(year, 1, 1, 0, 0, 0, 0, zone)); due.Year() <= year; periods++ {
					next := job.next(due)
					checkPeriod(t, job, due, next, random)
					due = next
				}
			}
		}
	}
	if len(zones) < 400 {
		t.Errorf("got only %d zones", len(zones))
	}
	t.Logf("%d periods in %d zones", periods, len(zones))
}

func TestJobIsDueOnceWhenTheClocksChange(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		zone      string
		offset    time.Duration
		due, next string
	}{
		{"Europe/Berlin", 2 * time.Hour, "2027-03-27T02:00:00+01:00", "2027-03-28T03:00:00+02:00"},
		{"Europe/Berlin", 4 * time.Hour, "2027-03-27T04:00:00+01:00", "2027-03-28T04:00:00+02:00"},
		{"Europe/Berlin", 2 * time.Hour, "2027-10-31T02:00:00+02:00", "2027-11-01T02:00:00+01:00"},
		{"America/Santiago", 0, "2024-09-07T00:00:00-04:00", "2024-09-08T01:00:00-03:00"},
		{"America/Havana", 0, "2024-11-03T00:00:00-04:00", "2024-11-04T00:00:00-05:00"},
		{"Asia/Beirut", 0, "2024-03-30T00:00:00+02:00", "2024-03-31T01:00:00+03:00"},
		{"Australia/Lord_Howe", 2 * time.Hour, "2024-10-05T02:00:00+10:30", "2024-10-06T02:30:00+11:00"},
		{"America/Nuuk", 23 * time.Hour, "2024-03-29T23:00:00-02:00", "2024-03-30T22:00:00-02:00"},
		{"Pacific/Apia", 2 * time.Hour, "2011-12-29T02:00:00-10:00", "2011-12-31T02:00:00+14:00"},
	} {
		zone, err := time.LoadLocation(c.zone)
		if err != nil {
			t.Fatal(err)
		}
		job := Job{Period: day, Offset: c.offset, Location: zone}
		at, _ := time.Parse(time.RFC3339, c.due)
		due := job.periodAt(at)
		if got := due.Format(time.RFC3339) + " " + job.next(due).Format(time.RFC3339); got != c.due+" "+c.next {
			t.Errorf("%s: got %s, want %s and %s", c.zone, got, c.due, c.next)
		}
	}
}

func TestEveryFollowsALocalCalendar(t *testing.T) {
	t.Parallel()
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		job        Job
		from, days time.Duration
		want       []string
	}{
		"nights": {
			Job{Name: "j", Period: day, Offset: 2 * time.Hour, Location: berlin},
			84*day + 12*time.Hour, 2 * day,
			[]string{"Mar 25 02:00 CET", "Mar 26 03:00 CEST", "Mar 27 02:00 CEST"},
		},
		"months": {
			Job{Name: "j", Months: 1, Location: berlin},
			58 * day, 34 * day,
			[]string{"Feb 1 00:00 CET", "Mar 1 00:00 CET", "Apr 1 00:00 CEST"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				pass(c.from)
				f := newFleet(t, fakeQuorum(1), c.job)
				ctx, cancel := context.WithTimeout(t.Context(), c.days)
				defer cancel()
				var got []string
				err := f.locker().Every(ctx, "r", c.job, nil, func(_ context.Context, _ fencedstore.Fence, due time.Time) error {
					if late := time.Since(due); len(got) > 0 && late != 0 {
						t.Errorf("the run for %v is %v late", due, late)
					}
					got = append(got, due.Format("Jan 2 15:04 MST"))
					return nil
				})
				if !errors.Is(err, context.DeadlineExceeded) || !slices.Equal(got, c.want) {
					t.Errorf("got runs for %q and %v, want %q and DeadlineExceeded", got, err, c.want)
				}
			})
		})
	}
}

func TestEveryKeepsZonesOfOneNameApart(t *testing.T) {
	t.Parallel()
	onEachFleet(t, Job{Name: "j", Period: day, Location: time.FixedZone("", -4*60*60)}, func(f *fleet) {
		west := f.sibling()
		west.job.Location = time.FixedZone("", -5*60*60)
		l := f.locker()
		f.startOn(l)
		pass(time.Minute)
		west.startOn(l)
		pass(2 * day)
		f.wantRuns("31T00", "01T00", "02T00")
		west.wantRuns("31T00", "01T00", "02T00")
	})
}

func TestEveryTakesTwoCopiesOfAZoneForOne(t *testing.T) {
	t.Parallel()
	onEachFleet(t, daily, func(f *fleet) {
		for range 2 {
			replica := f.sibling()
			replica.job.Location = time.FixedZone("Tokyo", 9*60*60)
			replica.fn = func(ctx context.Context, fence fencedstore.Fence, _ int) error {
				return f.run(ctx, fence, time.Now().UTC())
			}
			replica.start()
		}
		pass(day)
		f.wantRuns("01T00", "01T15")
	})
}

func TestEveryRepeatsNoRunAfterAChangeOfItsCalendar(t *testing.T) {
	t.Parallel()
	inTokyo := Job{Name: "j", Period: day, Offset: 10 * time.Hour, Location: time.FixedZone("Tokyo", 9*60*60)}
	inBerlin := Job{Name: "j", Period: day, Location: time.FixedZone("Berlin", 60*60)}
	checkMoves(t, map[string]move{
		"another zone":                      {dailyAt(1), inTokyo, 15 * time.Hour, []string{"02T10"}},
		"months":                            {dailyAt(1), Job{Name: "j", Months: 1}, 15 * time.Hour, nil},
		"the same instant on the next date": {dailyAt(23), inBerlin, 15 * time.Hour, []string{"01T00", "02T00", "03T00"}},
	})
}

func TestEverySkipsNoMonthAfterAMoveToItsFirstDay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, fakeQuorum(1), Job{Name: "j", Months: 1, Offset: 19 * day})
		pass(24 * day)
		stop := f.start()
		pass(time.Minute)
		f.deploy(stop, Job{Name: "j", Months: 1})
		pass(8 * day)
		f.wantRuns("20T00", "01T00")
	})
}
