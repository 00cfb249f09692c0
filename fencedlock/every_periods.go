package fencedlock

import (
	"context"
	"time"
)

// resume reads the job's history when the call begins. It goes back to the last success, because if no
// replica has been running since, nobody else would notice the missed periods.
func (s *schedule) resume(ctx context.Context) error {
	latest, err := s.locker.readLatest(ctx, s.resource, s.job.Name)
	if err != nil {
		return err
	}
	done, err := s.readRecord(ctx, recordDone, s.due)
	if err != nil {
		return err
	}
	isMoved, err := s.isMoved(ctx, latest, done)
	if err != nil {
		return err
	}
	if latest.At.IsZero() {
		s.announce(ctx, done.newest)
	}
	switch {
	case isMoved && latest.covers(s.due, s.end()):
		return s.takeOver(ctx, latest)
	case isMoved || done.newest.IsZero():
		s.logger().InfoContext(ctx, "fencedlock: Redis has no record of this job's success, so its current period runs now", "due", s.due, "next", s.end())
	case !done.newest.After(s.now()):
		s.goBackTo(done.newest)
	}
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

// isMoved reports whether the job comes from another schedule, under which it has had the previous
// period's run or a later one. The name may be meant to have both schedules instead: if the Locker runs
// the other one too, or if this one has run since the previous period began.
func (s *schedule) isMoved(ctx context.Context, latest latestSuccess, done record) (bool, error) {
	previous := s.job.previous(s.due)
	isFromWrongClock := s.until(latest.Due) > maxClockSkew
	if !latest.covers(previous, s.due) || isFromWrongClock {
		return false, nil
	}
	runsBoth := s.locker.jobs.has(jobID{s.resource, s.job.Name, latest.Schedule})
	if runsBoth || !done.newest.Before(previous) {
		return false, nil
	}
	begun, err := s.readRecord(ctx, recordBegun, s.due)
	return begun.newest.Before(previous), err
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
	if latest.covers(next, nextEnd) && latest.End.Sub(next) > nextEnd.Sub(next)/2 {
		if err := s.writeRecord(ctx, recordDone, next); err != nil {
			return err
		}
		next = nextEnd
	}
	s.logger().WarnContext(ctx, "fencedlock: a periodic job has a new schedule, and waits for its next period", "succeeded", latest.At, "next", next)
	latest.End = next.UTC()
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
