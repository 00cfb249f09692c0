package periodic

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

func TestResumeGoesBackToTheLastSuccess(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 0))
	w.runAll(w.start(daily))
	w.now = jan(5, 1)
	w.wantRuns(w.start(daily), jan(4, 0), jan(5, 0))
	w.wantInLog(1, `skipped periods" from=2027-01-02T00`)
}

func TestResumeAfterAMove(t *testing.T) {
	t.Parallel()
	inTokyo := Calendar{Period: day, Offset: 2 * time.Hour, Location: tokyo}
	inLosAngeles := Calendar{Period: day, Offset: 2 * time.Hour, Location: time.FixedZone("PST", -8*60*60)}
	lastDay := Calendar{Months: 1, Offset: 30 * day}
	for name, c := range map[string]struct {
		from, to        Calendar
		success, deploy time.Time
		runs            []time.Time // at the deploy
		next            time.Time
	}{
		"later on the same day":  {dailyAt(1), dailyAt(2), jan(1, 1), jan(1, 15), nil, jan(2, 2)},
		"between the two times":  {dailyAt(1), dailyAt(3), jan(1, 1), jan(1, 2), nil, jan(2, 3)},
		"over midnight":          {dailyAt(23), dailyAt(1), jan(1, 23), jan(2, 15), []time.Time{jan(2, 1)}, jan(3, 1)},
		"east":                   {dailyAt(22), inTokyo, jan(1, 22), jan(2, 18), []time.Time{jan(1, 17), jan(2, 17)}, jan(3, 17)},
		"west":                   {inTokyo, dailyAt(22), jan(1, 17), jan(1, 20), nil, jan(2, 22)},
		"to a longer period":     {hourly, daily, jan(1, 14), jan(2, 10), []time.Time{jan(2, 0)}, jan(3, 0)},
		"to a shorter period":    {monthly, daily, jan(1, 0), jan(20, 10), []time.Time{jan(20, 0)}, jan(21, 0)},
		"from the west to hours": {inLosAngeles, hourly, jan(1, 10), jan(2, 6), []time.Time{jan(2, 6)}, jan(2, 7)},
		"from the east to hours": {inTokyo, hourly, jan(1, 17), jan(1, 20), []time.Time{jan(1, 20)}, jan(1, 21)},
		"from a month's end":     {lastDay, monthly, jan(0, 0), jan(20, 0), []time.Time{jan(1, 0)}, jan(32, 0)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, c.success)
			w.runAll(w.start(c.from))
			w.now = c.deploy
			moved := w.start(c.to)
			w.wantRuns(moved, c.runs...)
			w.wantRuns(w.start(c.to))
			w.wantInLog(0, "skipped periods")
			w.now = c.next
			w.wantRuns(moved, c.next)
		})
	}
}

func TestResumeFindsTheOpenDateAgainAfterACrash(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 1))
	w.runAll(w.start(dailyAt(1)))
	w.now = jan(3, 5)
	w.begin(w.start(dailyAt(2)))
	w.wantRuns(w.start(dailyAt(2)), jan(2, 2), jan(3, 2))
}

func TestResumeLeavesAScheduleOfItsOwnReplicaAlone(t *testing.T) {
	t.Parallel()
	for _, deploy := range []time.Time{jan(1, 5), jan(5, 5)} {
		w := newWorld(t, jan(1, 1))
		w.runAll(w.start(dailyAt(1)))
		w.now = deploy
		c := w.cursor(dailyAt(2))
		c.RunsToo = func(schedule string) bool { return schedule == dailyAt(1).Name() }
		w.must(c.Resume(t.Context()))
		w.wantRuns(c, jan(deploy.Day(), 2))
		w.wantInLog(0, "WARN")
	}
}

// A move between any two zones and offsets, after any downtime, must run or log each later day, week or
// month. It may repeat only its current period.
func TestMoveLeavesNoSpanWithoutARunOrALogLine(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(5, 8))
	spans := []Calendar{daily, {Period: 7 * day}, monthly, {Months: 3}}
	for range 4000 {
		span := spans[random.IntN(len(spans))]
		upTo := func(limit time.Duration) time.Duration {
			return time.Duration(random.Int64N(int64(limit))).Truncate(time.Minute)
		}
		vary := func() Calendar {
			zone := time.FixedZone("", (random.IntN(27)-12)*60*60)
			return Calendar{Period: span.Period, Months: span.Months, Offset: upTo(span.LongestSpan()), Location: zone}
		}
		from, to := vary(), vary()
		w := newWorld(t, jan(1, 0).Add(upTo(365*day)))
		success := w.runAll(w.start(from))[0]
		w.now = w.now.Add(upTo(4 * span.LongestSpan()))
		moved := w.start(to)
		first := moved.Due
		runs := w.runAll(moved)

		accounted := map[int]bool{}
		for _, due := range runs {
			accounted[calendarUnit(to, due)] = true
			if calendarUnit(to, due) <= calendarUnit(from, success) && !due.Equal(to.PeriodAt(w.now)) {
				t.Fatalf("from %+v to %+v: got a run for %v after the success for %v", from, to, due, success)
			}
		}
		if len(runs) > 0 && first.Before(runs[0]) {
			const layout = "2006-01-02T15:04:05.000Z07:00"
			w.wantInLog(1, fmt.Sprintf("from=%s until=%s", first.Format(layout), runs[0].Format(layout)))
			for unit := calendarUnit(to, first); unit < calendarUnit(to, runs[0]); unit++ {
				accounted[unit] = true
			}
		}
		for unit := calendarUnit(from, success) + 1; unit < calendarUnit(to, moved.Due); unit++ {
			if !accounted[unit] {
				t.Fatalf("from %+v to %+v: after the success for %v, got the runs %v and the log:\n%s", from, to, success, runs, &w.log)
			}
		}
	}
}

func TestMoveRunsNoDateAfterTheOldScheduleHasBegunALaterOne(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 2))
	w.runAll(w.start(dailyAt(2)))
	w.now = jan(3, 2)
	old := w.start(dailyAt(2))
	old.moveTo(jan(3, 2)) // has given up the second day
	w.begin(old)
	w.now = jan(3, 3)
	w.wantRuns(w.start(dailyAt(1)), jan(3, 1))
	w.wantInLog(1, `skipped periods" from=2027-01-02T01:00:00.000Z until=2027-01-03T01`)
}
