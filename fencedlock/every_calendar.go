package fencedlock

import (
	"cmp"
	"fmt"
	"net/url"
	"time"
)

const (
	day       = 24 * time.Hour
	maxPeriod = 366 * day
)

// Job names a periodic job of [Locker.Every], and says when it is due. Calls share their successes
// if their resources and all fields of their Jobs are equal. Locations are equal if they have the
// same name and the same offset from UTC.
type Job struct {
	// Name tells the jobs of one resource apart. It has 1 to MaxLabel bytes of printable text.
	Name string
	// Period is from a second to 366 days. A day begins at midnight, and a week on Monday.
	Period time.Duration
	// Months replaces Period. It is 1, 2, 3, 4, 6 or 12, and the months are counted from January.
	Months int
	// Offset delays the start of each period, for example to 2:00. It is 0, or from 1 ms to less than
	// the shortest period. The 15th of a month has an Offset of 14 days.
	Offset time.Duration
	// Location is the time zone of the calendar and of Offset, by default UTC. Another zone needs
	// Months, or a Period of whole days. Replicas with time.Local share their successes by the date,
	// even if their zones differ.
	//
	// Each local day, week or month has one period. If the clocks show its start twice, the first
	// counts. If they skip it, the job is due that much later, as at 3:30 for 2:30. If the period's last
	// day would then be over, the job is due that much earlier.
	Location *time.Location
}

func (j Job) validate() error {
	if j.Name == "" {
		return invalid("Job.Name", "is empty")
	}
	if err := j.validateSpan(); err != nil {
		return err
	}
	if j.zone() != time.UTC && j.Period%day != 0 {
		return invalid("Job.Location", fmt.Sprintf("needs Months or a Period of whole days, not %v", j.Period))
	}
	shortest := j.shortestSpan()
	isOffsetInSpan := j.Offset >= time.Millisecond && j.Offset < shortest
	if j.Offset != 0 && !isOffsetInSpan {
		return invalid("Job.Offset", fmt.Sprintf("is %v, it must be 0, or from 1ms to less than the shortest period of %v", j.Offset, shortest))
	}
	return checkLabel("Job.Name", j.Name)
}

func (j Job) validateSpan() error {
	switch {
	case j.Months == 0:
		if j.Period < time.Second || j.Period > maxPeriod {
			return invalid("Job.Period", fmt.Sprintf("is %v, it must be from 1s to 366 days", j.Period))
		}
	case j.Period != 0:
		return invalid("Job.Months", "replaces Period, which must then be 0")
	case j.Months < 0 || 12%j.Months != 0:
		return invalid("Job.Months", fmt.Sprintf("is %d, it must be 1, 2, 3, 4, 6 or 12", j.Months))
	}
	return nil
}

// pace is the period by which pauses and limits are measured. A run that hangs must not last for months.
func (j Job) pace() time.Duration { return cmp.Or(j.Period, day) }

// timeLimit is the longest wait for the resource, and the lowest default of MaxHold.
func (j Job) timeLimit() time.Duration { return max(j.pace(), time.Minute) }

// The calendar counts in wall times: what the clocks of the job's zone show, written as a time in
// UTC. A span is one day, week or month of that calendar, and is named by the wall time of its start.
// A period begins Offset into its span.

// periodAt returns the start of the period that contains t.
func (j Job) periodAt(t time.Time) time.Time {
	span := j.addSpans(j.spanOf(t), 1) // the next span may have begun, if the clocks have gone back over midnight
	for {
		if due, ok := j.dueIn(span); ok && !due.After(t) {
			return due
		}
		span = j.addSpans(span, -1)
	}
}

// previous returns the start of the period before the one that starts at due.
func (j Job) previous(due time.Time) time.Time { return j.periodAt(due.Add(-time.Nanosecond)) }

// next returns the start of the period after the one that starts at due.
func (j Job) next(due time.Time) time.Time {
	span := j.spanOf(due)
	for {
		span = j.addSpans(span, 1)
		if next, ok := j.dueIn(span); ok {
			return next
		}
	}
}

// dueIn returns when the job is due in span. ok is false if the zone has skipped the whole span.
func (j Job) dueIn(span time.Time) (due time.Time, ok bool) {
	wall := span.Add(j.Offset)
	// The two readings differ only near a change of the clocks, where time.Date may return either.
	byOldClock := j.instantOf(wall, j.zoneOffset(wall.Add(-day)))
	byNewClock := j.instantOf(wall, j.zoneOffset(wall.Add(day)))
	switch {
	case j.wallTime(byOldClock).Equal(wall):
		return byOldClock, true
	case j.wallTime(byNewClock).Equal(wall):
		return byNewClock, true
	case j.spanOf(byOldClock).Equal(span): // the clocks have skipped the time, and this reading is the later one
		return byOldClock, true
	}
	return byNewClock, j.spanOf(byNewClock).Equal(span)
}

func (j Job) spanOf(t time.Time) time.Time {
	wall := j.wallTime(t)
	if j.Months == 0 {
		return wall.Truncate(j.Period)
	}
	monthsIntoSpan := (wall.Month() - time.January) % time.Month(j.Months)
	return time.Date(wall.Year(), wall.Month()-monthsIntoSpan, 1, 0, 0, 0, 0, time.UTC)
}

func (j Job) addSpans(span time.Time, n int) time.Time {
	return span.AddDate(0, n*j.Months, 0).Add(time.Duration(n) * j.Period)
}

func (j Job) shortestSpan() time.Duration {
	span := j.spanOf(time.Date(2001, time.February, 14, 0, 0, 0, 0, time.UTC)) // a February of 28 days
	return j.addSpans(span, 1).Sub(span)
}

func (j Job) wallTime(t time.Time) time.Time { return t.UTC().Add(j.zoneOffset(t)) }

func (j Job) instantOf(wall time.Time, zoneOffset time.Duration) time.Time {
	return wall.Add(-zoneOffset).In(j.zone())
}

func (j Job) zoneOffset(t time.Time) time.Duration {
	_, seconds := t.In(j.zone()).Zone()
	return time.Duration(seconds) * time.Second
}

func (j Job) zone() *time.Location { return cmp.Or(j.Location, time.UTC) }

// scheduleName returns a part of the job's keys in Redis, such as "24h0m0s/0s" or "3mo@Europe%2FBerlin+3600/2h0m0s".
func (j Job) scheduleName() string { return j.calendarName() + "/" + j.Offset.String() }

func (j Job) calendarName() string {
	span := j.Period.String()
	if j.Months != 0 {
		span = fmt.Sprint(j.Months, "mo")
	}
	switch j.zone() {
	case time.UTC:
		return span
	case time.Local: // its name and offset depend on the host
		return span + "@Local"
	}
	// Fixed zones often share a name. The offset is that of a past date, so it depends neither on the
	// season nor on a later change of the zone's rules.
	_, offset := time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC).In(j.Location).Zone()
	return fmt.Sprintf("%s@%s%+d", span, url.PathEscape(j.Location.String()), offset)
}
