package periodic

import (
	"context"
	"log/slog"
	"time"
)

// maxClockSkew is how far the replicas' clocks may differ.
const maxClockSkew = time.Minute

// Cursor is one replica's place in the periods of a job. It is not safe for concurrent use.
type Cursor struct {
	Calendar Calendar
	Ledger   Ledger
	Now      func() time.Time
	Logger   func() *slog.Logger
	RunsToo  func(schedule string) bool // whether this replica also runs the job on the calendar of that name

	Due        time.Time // the start of the oldest period that may still need a run
	FailedRuns int       // this replica's, in that period
	Setbacks   int       // that period's attempts that have failed before a run, as in an outage

	known         Latest    // the newest success that this replica knows of
	recheckAt     time.Time // when to look whether the ledger still has that success
	unreported    *Success
	warnedOfClock bool
}

// Success is a period that has succeeded on some replica.
type Success struct{ Due, At time.Time }

// Advance moves c.Due past the periods that have succeeded or may no longer run, and reports whether
// c.Due then needs a run.
func (c *Cursor) Advance(ctx context.Context) (isDue bool, _ error) {
	current := c.Calendar.PeriodAt(c.Now())
	previous := c.Calendar.previous(current)
	if c.Due.After(c.Calendar.Next(c.Calendar.Next(current))) { // a smaller step back is waited out
		c.Logger().WarnContext(ctx, "fencedlock: the clock was set back, so a periodic job may repeat periods", "from", current, "until", c.Due)
		c.moveTo(current)
	}
	for !c.Due.After(current) {
		done, err := c.readRecord(ctx, Done, c.Due)
		c.checkClock(ctx, done)
		switch {
		case err != nil:
			return false, err
		case done.Exists:
			if !c.known.Due.Equal(c.Due) { // otherwise the record may be restored, and younger than the success
				c.known = c.Calendar.success(c.Due, done.Newest, c.known.Took)
			}
			c.finishPeriod()
		case c.Due.Equal(current):
			return true, nil
		case c.Due.Before(previous):
			c.skip(ctx, previous)
		default: // a late run must not overwrite the work of the current period
			begun, err := c.readRecord(ctx, Begun, current)
			if !begun.Exists {
				return err == nil, err
			}
			c.skip(ctx, current)
		}
	}
	return false, nil
}

// checkClock warns once if the clock of another replica leads ours by too much.
func (c *Cursor) checkClock(ctx context.Context, done Record) {
	lead := c.until(done.Newest)
	// By the time that we look, our clock may have passed done.Newest. But the writer has also set the
	// record's expiry by its clock.
	if done.TTL > 0 {
		lead = max(lead, c.recordTTL(c.Due)-done.TTL)
	}
	if lead > maxClockSkew && !c.warnedOfClock {
		c.warnedOfClock = true
		c.Logger().WarnContext(ctx, "fencedlock: another replica's clock is ahead, so a periodic job may run early or twice", "ahead", lead.Round(time.Second))
	}
}

func (c *Cursor) skip(ctx context.Context, until time.Time) {
	c.Logger().WarnContext(ctx, "fencedlock: this replica has skipped periods", "from", c.Due, "until", until)
	c.moveTo(until)
}

// finishPeriod leaves the period c.Due, whose success is c.known.
func (c *Cursor) finishPeriod() {
	if c.known.At.IsZero() || c.known.At.After(c.Now()) { // Redis has evicted the counter, or a clock was ahead
		c.known.At = c.Now()
	}
	c.unreported = &Success{c.Due, c.known.At}
	c.MoveOn()
}

// MoveOn leaves the period c.Due.
func (c *Cursor) MoveOn() { c.moveTo(c.End()) }

func (c *Cursor) moveTo(due time.Time) {
	c.Due = due
	c.FailedRuns = 0
	c.Setbacks = 0
	c.recheckAt = time.Time{}
}

// End returns the end of the period c.Due.
func (c *Cursor) End() time.Time { return c.Calendar.Next(c.Due) }

// TakeSuccess returns the newest success that it has not returned before, or nil.
func (c *Cursor) TakeSuccess() *Success {
	success := c.unreported
	c.unreported = nil
	return success
}

func (c *Cursor) until(t time.Time) time.Duration { return t.Sub(c.Now()) }
