package fencedlock

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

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
		"month ends": {
			Job{Name: "j", Months: 1, Offset: 30 * day, Location: berlin},
			58 * day, 34 * day,
			[]string{"Jan 31 00:00 CET", "Feb 29 00:00 CET", "Mar 31 00:00 CEST"},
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
