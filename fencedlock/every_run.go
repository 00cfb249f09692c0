package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// prepareRun returns the acquisition of the resource for one run.
func (s *schedule) prepareRun(ctx context.Context) (*acquisition, error) {
	latest, err := s.readLatest(ctx)
	if err != nil {
		return nil, err
	}
	if latest.Next.IsZero() || latest.Next.After(s.due) { // the job or its schedule is new, and InspectJobs must show that it is due
		latest.Next = s.due
		s.writeLatest(ctx, latest)
	}
	// Only a longer try can tell a long run from a hang.
	opts := s.opts
	opts.MaxHold = cmp.Or(opts.MaxHold, max(2*latest.Took, s.job.timeLimit()))
	return s.locker.newAcquisition(ctx, []string{s.resource}, &opts, waitForPeriod)
}

// runIfDue runs the job under k if s.due still needs a run, and releases k. It returns the pause after a
// failed run.
func (s *schedule) runIfDue(ctx context.Context, k *Lock) (pause time.Duration, _ error) {
	defer func() {
		k.usage.claimed.Store(false) // without a run, avoids the warning "the lock guarded no write"
		_ = k.Release(ctx)           // the Locker repeats a release that fails
	}()
	// During the wait, a replica without the turn may have succeeded, or a new period may have begun.
	if isDue, err := s.advance(ctx); !isDue {
		return 0, err
	}
	if err := s.writeRecord(ctx, recordBegun, s.due); err != nil {
		return 0, err
	}
	return s.runUnder(ctx, k), nil
}

// runUnder runs the job for s.due, and releases k. It returns the pause before the next attempt.
func (s *schedule) runUnder(ctx context.Context, k *Lock) time.Duration {
	isLate := s.until(s.end()) <= 0
	result := k.work(ctx, func(ctx context.Context, _ fencedstore.Fence) error { return s.run(ctx, k) })
	ended := s.now()
	took := min(k.lease.Age(), k.lease.Terms().MaxHold)
	if result.work == nil {
		s.unreported = &jobSuccess{s.due, ended}
		s.writeLatest(ctx, s.job.success(s.due, ended, took))
		s.moveTo(s.end())
		return 0
	}
	// The next run may be on another replica, so Redis must know how long this one has taken. Read
	// the entry again, because another replica may have succeeded while this run was stuck.
	if latest, err := s.readLatest(ctx); err == nil && took > latest.Took {
		latest.Took = took
		s.writeLatest(ctx, latest)
	}
	if isLate || ctx.Err() != nil {
		s.logger().WarnContext(ctx, "fencedlock: this replica has given up a period", "due", s.due, "err", result.err(ctx))
		s.moveTo(s.end())
		return 0
	}
	s.failedRuns++
	longestPause := min(s.job.pace()/pausesPerPeriod, s.until(s.end())) // all replicas wait, so not into the next period
	return s.backOff(ctx, s.logger(), s.failedRuns, longestPause, result.err(ctx))
}

// run calls the job's function, and records a success before another replica can get the lock.
func (s *schedule) run(ctx context.Context, k *Lock) (err error) {
	defer func() {
		if v := recover(); v != nil { // otherwise the retries would crash every replica in turn
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	due := s.due
	stop := context.AfterFunc(ctx, func() { // nothing else would show a function that never returns
		if cause := stopCause(ctx, k); cause != nil {
			s.logger().WarnContext(ctx, "fencedlock: a run is being stopped", "due", due, "MaxHold", k.lease.Terms().MaxHold, "err", cause)
		}
	})
	defer stop()
	// The function may return nil although it has stopped early, or has ignored a refusal.
	if err := cmp.Or(s.fn(ctx, k.fence, due), stopCause(ctx, k)); err != nil {
		return err
	}
	if refusal := k.refusal.Load(); refusal != nil {
		return *refusal
	}
	stop()
	if err := s.writeRecord(ctx, recordDone, due); err != nil {
		s.logger().WarnContext(ctx, "fencedlock: a run has succeeded, but may be repeated", "due", due, "err", err)
	}
	return nil
}

// stopCause returns why the run under k must stop, or nil. A run may end its own lock with HandOver.
func stopCause(ctx context.Context, k *Lock) error {
	if errors.Is(k.Err(), ErrReleased) {
		return nil
	}
	return cmp.Or(k.Err(), context.Cause(ctx))
}
