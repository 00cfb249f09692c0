package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/periodic"
	"github.com/fenced-go/fenced/fencedstore"
)

// prepareRun returns the acquisition of the resource for one run.
func (s *schedule) prepareRun(ctx context.Context) (*acquisition, error) {
	took, err := s.cursor.ExpectRun(ctx)
	if err != nil {
		return nil, err
	}
	// Only a longer try can tell a long run from a hang.
	opts := s.opts
	opts.MaxHold = cmp.Or(opts.MaxHold, max(2*took, s.job.timeLimit()))
	return s.locker.newAcquisition(ctx, []string{s.resource}, &opts, waitForPeriod)
}

// runIfDue runs the job under k if a period still needs a run, and releases k. It returns the pause after a
// failed run.
func (s *schedule) runIfDue(ctx context.Context, k *Lock) (pause time.Duration, _ error) {
	defer func() {
		k.usage.claimed.Store(false) // without a run, avoids the warning "the lock guarded no write"
		_ = k.Release(ctx)           // the Locker repeats a release that fails
	}()
	// During the wait, a replica without the turn may have succeeded, or a new period may have begun.
	if isDue, err := s.cursor.Advance(ctx); !isDue {
		return 0, err
	}
	if err := s.cursor.WriteRecord(ctx, periodic.Begun, s.cursor.Due); err != nil {
		return 0, err
	}
	return s.runUnder(ctx, k), nil
}

// runUnder runs the job for s.cursor.Due, and releases k. It returns the pause before the next attempt.
func (s *schedule) runUnder(ctx context.Context, k *Lock) time.Duration {
	isLate := s.until(s.cursor.End()) <= 0
	result := k.work(ctx, func(ctx context.Context, _ fencedstore.Fence) error { return s.run(ctx, k) })
	ended := s.now()
	took := min(k.lease.Age(), k.lease.Terms().MaxHold)
	if result.work == nil {
		s.cursor.Succeeded(ctx, ended, took)
		return 0
	}
	s.cursor.Failed(ctx, took)
	if isLate || ctx.Err() != nil {
		s.logger().WarnContext(ctx, "fencedlock: this replica has given up a period", "due", s.cursor.Due, "err", result.err(ctx))
		s.cursor.MoveOn()
		return 0
	}
	s.cursor.FailedRuns++
	longestPause := min(s.job.pace()/pausesPerPeriod, s.until(s.cursor.End())) // all replicas wait, so not into the next period
	return s.backOff(ctx, s.logger(), s.cursor.FailedRuns, longestPause, result.err(ctx))
}

// run calls the job's function, and records a success before another replica can get the lock.
func (s *schedule) run(ctx context.Context, k *Lock) (err error) {
	defer func() {
		if v := recover(); v != nil { // otherwise the retries would crash every replica in turn
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	due := s.cursor.Due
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
	if err := s.cursor.WriteRecord(ctx, periodic.Done, due); err != nil {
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
