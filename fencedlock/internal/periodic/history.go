package periodic

import (
	"context"
	"math/rand/v2"
	"time"
)

// recheckEvery is how often, on average, a waiting replica looks whether the ledger still has the success.
const recheckEvery = 10 * time.Minute

// Ledger keeps the history of one job, which all replicas share.
type Ledger interface {
	// ReadRecord returns the record of the period that is due at the wall time. schedule is a calendar's name.
	ReadRecord(ctx context.Context, schedule string, kind Kind, wall time.Time) (Record, error)
	// WriteRecord adds that record for ttl, unless it exists.
	WriteRecord(ctx context.Context, schedule string, kind Kind, wall time.Time, ttl time.Duration) error
	// ReadLatest returns the zero Latest if the job's name has no entry.
	ReadLatest(ctx context.Context) (Latest, error)
	// WriteLatest replaces that entry for at least ttl. It returns no error, because no period is lost
	// without the entry, and the next success or start writes the entry again.
	WriteLatest(ctx context.Context, latest Latest, ttl time.Duration)
}

// Kind is what a record says of its period. Its text is a stored format.
type Kind string

// The kinds of records.
const (
	Begun Kind = "begun" // a run has begun, so no older period may run any more
	Done  Kind = "done"  // the period needs no further run
)

// Record is what a [Ledger] knows of one period's record.
type Record struct {
	Exists bool
	AtRisk bool // most nodes of a quorum lack the record, so another reader may miss it
	TTL    time.Duration
	Newest time.Time // when the schedule's newest record of that kind was written, or zero
}

// Latest is the newest success of a job's name, under whichever schedule. Schedule, Due and At are zero
// before the first success. Its JSON is a stored format.
type Latest struct {
	Schedule string        `json:"schedule"`
	Due      time.Time     `json:"due"` // in the zone of that schedule
	At       time.Time     `json:"at"`
	Next     time.Time     `json:"next"`    // when the next run is due
	Took     time.Duration `json:"took_ns"` // or the length of a longer run that has failed since
}

func (c Calendar) success(due, at time.Time, took time.Duration) Latest {
	return Latest{Schedule: c.Name(), Due: due, At: at, Next: c.Next(due), Took: took}
}

// ExpectRun notes that c.Due needs a run, and returns how long the job's runs take.
func (c *Cursor) ExpectRun(ctx context.Context) (took time.Duration, _ error) {
	latest, err := c.Ledger.ReadLatest(ctx)
	if err != nil {
		return 0, err
	}
	if latest.Next.IsZero() || latest.Next.After(c.Due) { // the job or its schedule is new, and InspectJobs must show that it is due
		latest.Next = c.Due
		c.writeLatest(ctx, latest)
	}
	return latest.Took, nil
}

// Succeeded notes the success of this replica's run, and moves on to the next period.
func (c *Cursor) Succeeded(ctx context.Context, at time.Time, took time.Duration) {
	c.known = c.Calendar.success(c.Due, at, took)
	c.writeLatest(ctx, c.known)
	c.finishPeriod()
}

// Failed notes how long a failed run has taken, because the next run may be on another replica.
func (c *Cursor) Failed(ctx context.Context, took time.Duration) {
	// Read the entry again, because another replica may have succeeded while this run was stuck.
	latest, err := c.Ledger.ReadLatest(ctx)
	if err == nil && took > latest.Took {
		latest.Took = took
		c.writeLatest(ctx, latest)
	}
}

// Restore records the current period's success again if the ledger has lost it. Otherwise the next
// replica that starts would repeat the period, even weeks later. Call it at least each minute while waiting.
func (c *Cursor) Restore(ctx context.Context) {
	due := c.known.Due
	isFrequent := c.Due.Sub(due) <= time.Hour // such a job soon runs anyway
	mayDelayRun := c.until(c.Due) < recheckEvery/2
	if isFrequent || mayDelayRun || c.until(c.recheckAt) > 0 || !due.Equal(c.Calendar.PeriodAt(c.Now())) {
		return
	}
	c.recheckAt = c.Now().Add(recheckEvery/2 + rand.N(recheckEvery))
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	done, err := c.readRecord(ctx, Done, due)
	if err != nil || (done.Exists && !done.AtRisk) {
		return
	}
	// Write the record last, so that the next check repeats all after a failure.
	latest, err := c.Ledger.ReadLatest(ctx)
	if err != nil {
		return
	}
	if latest.At.Before(c.known.At) { // another schedule may have a newer success
		c.known.Took = max(c.known.Took, latest.Took)
		c.writeLatest(ctx, c.known)
	}
	if c.WriteRecord(ctx, Done, due) == nil {
		c.Logger().InfoContext(ctx, "fencedlock: Redis had lost a job's success, so it is recorded again", "due", due)
	}
}

// WriteRecord records that the period due has begun, or is done.
func (c *Cursor) WriteRecord(ctx context.Context, kind Kind, due time.Time) error {
	return c.Ledger.WriteRecord(ctx, c.Calendar.Name(), kind, c.Calendar.wallDue(due), c.recordTTL(due))
}

func (c *Cursor) readRecord(ctx context.Context, kind Kind, due time.Time) (Record, error) {
	return c.Ledger.ReadRecord(ctx, c.Calendar.Name(), kind, c.Calendar.wallDue(due))
}

// wallDue names a period by its wall time, on which replicas agree even if their zone data differ.
func (c Calendar) wallDue(due time.Time) time.Time { return c.wallDueIn(c.spanOf(due)) }

// recordTTL lets a record outlast the late runs of its period.
func (c *Cursor) recordTTL(due time.Time) time.Duration {
	endOfNext := c.Calendar.Next(c.Calendar.Next(due))
	return max(c.until(endOfNext), 0) + maxClockSkew
}

func (c *Cursor) writeLatest(ctx context.Context, latest Latest) {
	c.Ledger.WriteLatest(ctx, latest, c.recordTTL(c.Due))
}
