package fencedlock

import (
	"context"
	"time"
)

// resume reads the job's history when the call begins. It goes back to the last success, because if no
// replica has been running since, nobody else would notice the missed periods.
func (s *schedule) resume(ctx context.Context) error {
	latest, err := s.readLatest(ctx)
	if err != nil {
		return err
	}
	done, err := s.readRecord(ctx, recordDone, s.due)
	switch {
	case err != nil:
		return err
	case done.newest.IsZero():
		return s.beginSchedule(ctx, latest)
	case done.newest.After(s.now()): // a clock was ahead
		return nil
	}
	// The latest success is missing if its write has failed, or if the records are from a version without it.
	if latest.At.Before(done.newest) && !latest.Next.After(done.newest) {
		s.writeLatest(ctx, s.job.success(s.job.periodAt(done.newest), done.newest, latest.Took))
	}
	s.goBackTo(done.newest)
	return nil
}

func (s *schedule) goBackTo(success time.Time) {
	s.unreported = &jobSuccess{at: success}
	due := s.job.periodAt(success)
	next := s.job.next(due)
	if s.until(s.job.next(next)) <= 0 { // the record of the success may have expired
		due = next
	}
	if due.Before(s.due) {
		s.moveTo(due)
	}
}

// beginSchedule starts a schedule that has no success. If the job has moved here from another schedule,
// it may have had the current period's run.
func (s *schedule) beginSchedule(ctx context.Context, latest latestSuccess) error {
	begun, err := s.readRecord(ctx, recordBegun, s.due)
	if err != nil {
		return err
	}
	// A name may be meant to have two schedules, which must not stand in for each other.
	runsBoth := s.locker.jobs.has(jobID{s.resource, s.job.Name, latest.Schedule})
	hasRun := !begun.newest.IsZero()
	isFromWrongClock := s.until(latest.Due) > maxClockSkew
	if !runsBoth && !hasRun && !isFromWrongClock && latest.covers(s.job, s.due) {
		return s.takeOver(ctx, latest)
	}
	s.logger().InfoContext(ctx, "fencedlock: Redis has no success of this job on its schedule, so its current period runs now", "due", s.due, "next", s.end())
	return nil
}

// takeOver records the periods for which the latest success of another schedule stands.
func (s *schedule) takeOver(ctx context.Context, latest latestSuccess) error {
	if err := s.writeRecord(ctx, recordDone, s.due); err != nil {
		return err
	}
	// If a deploy at 1:30 moves a daily job from 1:00 to 2:00, the coming period has had its run too.
	// That is not so if the coming period is a month, of which the old run has served only a day.
	next := s.end()
	nextEnd := s.job.next(next)
	if latest.covers(s.job, next) && latest.Next.Sub(next) > nextEnd.Sub(next)/2 {
		if err := s.writeRecord(ctx, recordDone, next); err != nil {
			return err
		}
		next = nextEnd
	}
	s.logger().WarnContext(ctx, "fencedlock: a periodic job has a new schedule, and waits for its next period", "succeeded", latest.At, "next", next)
	latest.Next = next
	s.writeLatest(ctx, latest)
	return nil
}

// advance moves s.due past the periods that have succeeded or may no longer run, and reports whether
// s.due then needs a run.
func (s *schedule) advance(ctx context.Context) (isDue bool, _ error) {
	current := s.job.periodAt(s.now())
	previous := s.job.previous(current)
	if s.due.After(s.job.next(s.job.next(current))) { // a smaller step back is waited out
		s.logger().WarnContext(ctx, "fencedlock: the clock was set back, so a periodic job may repeat periods", "from", current, "until", s.due)
		s.moveTo(current)
	}
	for !s.due.After(current) {
		done, err := s.readRecord(ctx, recordDone, s.due)
		s.checkClock(ctx, done.clockLead)
		switch {
		case err != nil:
			return false, err
		case done.exists:
			s.unreported = &jobSuccess{s.due, done.newest}
			s.moveTo(s.end())
		case s.due.Equal(current):
			return true, nil
		case s.due.Before(previous):
			s.skip(ctx, previous)
		default: // a late run must not overwrite the work of the current period
			begun, err := s.readRecord(ctx, recordBegun, current)
			if !begun.exists {
				return err == nil, err
			}
			s.skip(ctx, current)
		}
	}
	return false, nil
}

// checkClock warns once if the clock of another replica leads ours by too much.
func (s *schedule) checkClock(ctx context.Context, lead time.Duration) {
	if lead > maxClockSkew && !s.warnedOfClock {
		s.warnedOfClock = true
		s.logger().WarnContext(ctx, "fencedlock: another replica's clock is ahead, so a periodic job may run early or twice", "ahead", lead.Round(time.Second))
	}
}

func (s *schedule) skip(ctx context.Context, until time.Time) {
	s.logger().WarnContext(ctx, "fencedlock: this replica has skipped periods", "from", s.due, "until", until)
	s.moveTo(until)
}

func (s *schedule) moveTo(due time.Time) {
	s.due = due
	s.failedRuns = 0
	s.setbacks = 0
}
