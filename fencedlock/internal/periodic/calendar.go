// Package periodic decides which period of a job is due. A [Calendar] says when periods begin, a
// [Ledger] keeps the job's history, and a [Cursor] is one replica's place in that history. The package
// knows neither locks nor Redis.
package periodic

import (
	"cmp"
	"fmt"
	"net/url"
	"time"
)

const day = 24 * time.Hour

// Calendar has the schedule of a fencedlock.Job, which documents and validates the fields.
//
// It counts in wall times: what the clocks of the job's zone show, written as a time in UTC. A span is
// one day, week or month of that calendar, and is named by the wall time of its start. A period begins
// Offset into its span.
type Calendar struct {
	Period   time.Duration
	Months   int
	Offset   time.Duration
	Location *time.Location
}

// PeriodAt returns the start of the period that contains t.
func (c Calendar) PeriodAt(t time.Time) time.Time {
	span := c.addSpans(c.spanOf(t), 1) // the next span may have begun, if the clocks have gone back over midnight
	for {
		if due, ok := c.dueIn(span); ok && !due.After(t) {
			return due
		}
		span = c.addSpans(span, -1)
	}
}

// previous returns the start of the period before the one that starts at due.
func (c Calendar) previous(due time.Time) time.Time { return c.PeriodAt(due.Add(-time.Nanosecond)) }

// Next returns the start of the period after the one that starts at due.
func (c Calendar) Next(due time.Time) time.Time { return c.periodAfter(c.spanOf(due)) }

// periodAfter returns the start of the first period in a later span than the given one.
func (c Calendar) periodAfter(span time.Time) time.Time {
	for {
		span = c.addSpans(span, 1)
		if next, ok := c.dueIn(span); ok {
			return next
		}
	}
}

// dueIn returns when the job is due in span. ok is false if the zone has skipped the whole span.
func (c Calendar) dueIn(span time.Time) (due time.Time, ok bool) {
	wall := c.wallDueIn(span)
	// The two readings differ only near a change of the clocks, where time.Date may return either.
	byOldClock := c.instantOf(wall, c.zoneOffset(wall.Add(-day)))
	byNewClock := c.instantOf(wall, c.zoneOffset(wall.Add(day)))
	switch {
	case c.wallTime(byOldClock).Equal(wall):
		return byOldClock, true
	case c.wallTime(byNewClock).Equal(wall):
		return byNewClock, true
	case c.spanOf(byOldClock).Equal(span): // the clocks have skipped the time, and this reading is the later one
		return byOldClock, true
	}
	return byNewClock, c.spanOf(byNewClock).Equal(span)
}

// wallDueIn returns the wall time that the job asks for in span. If the span is too short for the
// offset, that time is on its last day.
func (c Calendar) wallDueIn(span time.Time) time.Time {
	wall := span.Add(c.Offset)
	for !wall.Before(c.addSpans(span, 1)) {
		wall = wall.Add(-day)
	}
	return wall
}

func (c Calendar) spanOf(t time.Time) time.Time {
	wall := c.wallTime(t)
	if c.Months == 0 {
		return wall.Truncate(c.Period)
	}
	monthsIntoSpan := (wall.Month() - time.January) % time.Month(c.Months)
	return time.Date(wall.Year(), wall.Month()-monthsIntoSpan, 1, 0, 0, 0, 0, time.UTC)
}

// spanOnDateOf returns the span that has the wall time of t, in t's own zone. A span of hours or
// minutes stands for no date, so it is the one that has the instant t.
func (c Calendar) spanOnDateOf(t time.Time) time.Time {
	if c.Period%day == 0 {
		c.Location = t.Location()
	}
	return c.spanOf(t)
}

func (c Calendar) addSpans(span time.Time, n int) time.Time {
	return span.AddDate(0, n*c.Months, 0).Add(time.Duration(n) * c.Period)
}

// LongestSpan returns the length of the longest span.
func (c Calendar) LongestSpan() time.Duration {
	span := c.spanOf(time.Date(2004, time.July, 14, 0, 0, 0, 0, time.UTC)) // July and August have 31 days, and 2004 is a leap year
	return c.addSpans(span, 1).Sub(span)
}

func (c Calendar) wallTime(t time.Time) time.Time { return t.UTC().Add(c.zoneOffset(t)) }

func (c Calendar) instantOf(wall time.Time, zoneOffset time.Duration) time.Time {
	return wall.Add(-zoneOffset).In(c.zone())
}

func (c Calendar) zoneOffset(t time.Time) time.Duration {
	_, seconds := t.In(c.zone()).Zone()
	return time.Duration(seconds) * time.Second
}

func (c Calendar) zone() *time.Location { return cmp.Or(c.Location, time.UTC) }

// Name returns a part of the job's keys in Redis, such as "24h0m0s/0s" or "3mo@Europe%2FBerlin+3600/2h0m0s".
func (c Calendar) Name() string { return c.spanName() + "/" + c.Offset.String() }

func (c Calendar) spanName() string {
	span := c.Period.String()
	if c.Months != 0 {
		span = fmt.Sprint(c.Months, "mo")
	}
	switch c.zone() {
	case time.UTC:
		return span
	case time.Local: // its name and offset depend on the host
		return span + "@Local"
	}
	// Fixed zones often share a name. The offset is that of a past date, so it depends neither on the
	// season nor on a later change of the zone's rules.
	_, offset := time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC).In(c.Location).Zone()
	return fmt.Sprintf("%s@%s%+d", span, url.PathEscape(c.Location.String()), offset)
}
