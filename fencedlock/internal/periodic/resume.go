package periodic

import (
	"context"
	"time"
)

// Resume reads the job's history when the call begins. It goes back to the last success, because if no
// replica has been running since, nobody else would notice the missed periods.
func (c *Cursor) Resume(ctx context.Context) error {
	latest, err := c.Ledger.ReadLatest(ctx)
	if err != nil {
		return err
	}
	c.known = latest
	done, err := c.readRecord(ctx, Done, c.Due)
	switch {
	case err != nil:
		return err
	case done.Newest.IsZero():
		return c.beginSchedule(ctx, latest)
	case done.Newest.After(c.Now()): // a clock was ahead
		return nil
	}
	// The latest success is missing if its write has failed, or if the records are from a version without it.
	if latest.At.Before(done.Newest) && !latest.Next.After(done.Newest) {
		c.writeLatest(ctx, c.Calendar.success(c.Calendar.PeriodAt(done.Newest), done.Newest, latest.Took))
	}
	c.goBackTo(done.Newest)
	return nil
}

func (c *Cursor) goBackTo(success time.Time) {
	c.unreported = &Success{At: success}
	due := c.Calendar.PeriodAt(success)
	next := c.Calendar.Next(due)
	if c.until(c.Calendar.Next(next)) <= 0 { // the record of the success may have expired
		due = next
	}
	if due.Before(c.Due) {
		c.moveTo(due)
	}
}

// beginSchedule starts a schedule that has no success. If the job has moved here from another schedule,
// it may have had the current period's run, or have missed an earlier period's.
func (c *Cursor) beginSchedule(ctx context.Context, latest Latest) error {
	begun, err := c.readRecord(ctx, Begun, c.Due)
	if err != nil {
		return err
	}
	// A name may be meant to have two schedules, which must not stand in for each other.
	hasMoved := latest.Schedule != "" && !c.RunsToo(latest.Schedule)
	hasRun := !begun.Newest.IsZero()
	isFromWrongClock := c.until(latest.Due) > maxClockSkew
	if hasMoved && !hasRun && !isFromWrongClock && latest.covers(c.Calendar, c.Due) {
		return c.takeOver(ctx, latest)
	}
	c.Logger().InfoContext(ctx, "fencedlock: Redis has no success of this job on its schedule, so its current period runs now", "due", c.Due, "next", c.End())
	if open := latest.firstOpenPeriod(c.Calendar); hasMoved && open.Before(c.Due) {
		return c.goBackAfterMove(ctx, latest, open)
	}
	return nil
}

// goBackAfterMove goes back to the first period that the old schedule has left open. If that schedule
// has begun a run since its success, a late run could overwrite newer work, so the periods are only logged.
func (c *Cursor) goBackAfterMove(ctx context.Context, latest Latest, open time.Time) error {
	begun, err := c.Ledger.ReadRecord(ctx, latest.Schedule, Begun, time.Time{}) // any period will do, because only Newest is used
	if err != nil {
		return err
	}
	current := c.Due
	c.moveTo(open)
	if begun.Newest.Sub(latest.At) > maxClockSkew { // otherwise the record may be that of the success
		c.skip(ctx, current)
	}
	return nil
}

// takeOver records the periods for which the latest success of another schedule stands.
func (c *Cursor) takeOver(ctx context.Context, latest Latest) error {
	if err := c.WriteRecord(ctx, Done, c.Due); err != nil {
		return err
	}
	// If a deploy at 1:30 moves a daily job from 1:00 to 2:00, the coming period has had its run too.
	// That is not so if the coming period is a month, of which the old run has served only a day.
	next := c.End()
	nextEnd := c.Calendar.Next(next)
	if latest.covers(c.Calendar, next) && latest.Next.Sub(next) > nextEnd.Sub(next)/2 {
		if err := c.WriteRecord(ctx, Done, next); err != nil {
			return err
		}
		next = nextEnd
	}
	c.Logger().WarnContext(ctx, "fencedlock: a periodic job has a new schedule, and waits for its next period", "succeeded", latest.At, "next", next)
	latest.Next = next
	c.writeLatest(ctx, latest)
	return nil
}

// covers reports whether the success can stand for a period of calendar. It never stands for a later
// day, week or month than its own, because many jobs choose their work by the date of due.
func (l Latest) covers(calendar Calendar, due time.Time) bool {
	return !calendar.spanOf(due).After(calendar.spanOnDateOf(l.Due)) && l.Next.After(due)
}

// firstOpenPeriod returns the period of calendar on the date of the run that was due next. If that day,
// week or month is not after the one of the success, it returns the first that is.
func (l Latest) firstOpenPeriod(calendar Calendar) time.Time {
	succeeded := calendar.spanOnDateOf(l.Due)
	beforeNext := calendar.addSpans(calendar.spanOnDateOf(l.Next), -1)
	if beforeNext.After(succeeded) {
		return calendar.periodAfter(beforeNext)
	}
	return calendar.periodAfter(succeeded)
}
