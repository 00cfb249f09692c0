package runner

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/fenced-go/fenced/cmd/fenced/internal/child"
	"github.com/fenced-go/fenced/cmd/fenced/internal/exitcode"
	"github.com/fenced-go/fenced/cmd/fenced/internal/refusal"
	"github.com/fenced-go/fenced/fencedlock"
)

// guardTimeout bounds one guarded transaction after the job.
const guardTimeout = 10 * time.Second

// finish records how the job ended, gives the lock back, and returns the exit of this process.
func (r *runner) finish(ctx context.Context, result child.Result, stopCause *exitcode.Error) *exitcode.Error {
	r.record.EndedAt = now()
	if result.Interrupted {
		result.Code = child.ExitCode(os.Interrupt)
	}
	o := outcome{Result: result, stopCause: stopCause}
	if stopCause != nil && errors.Is(stopCause.Err, fencedlock.ErrLost) {
		o.lost = stopCause.Err
	} else {
		o.lost = r.explainLoss(r.lock.Err())
	}
	succeeded := result.Code == 0 && result.EndedBy == child.NotEnded && !result.AskedToEnd
	o.accepted, o.refused = r.confirm(ctx, succeeded)

	exit := o.exit()
	keepsOnlySuccess := r.Acquire.KeepFor > 0 && !r.KeepFailed
	successMatters := r.Once != "" || keepsOnlySuccess
	if exit.Code == 0 && !succeeded && successMatters {
		exit.Err = errors.New("the command exited with status 0 after a signal had asked it to end; that is no success, so it may run again")
	}
	recorded := r.recordEnd(ctx, exit) // first, so that the next holder sees it
	release := r.lock.ReleaseNow
	keepAsSuccess := succeeded && exit.Code == 0
	keepAnyway := r.KeepFailed && stopCause == nil
	if keepAsSuccess || keepAnyway {
		release = r.lock.Release
	}
	switch err := release(ctx); {
	case err == nil || o.lost != nil:
	case errors.Is(err, fencedlock.ErrLost):
		o.lost = r.explainLoss(err)
		exit = o.exit()
		if recorded {
			r.recordEnd(ctx, exit)
		}
	default:
		r.Warnf("after the command had ended: %v", err)
	}
	return exit
}

// confirm asks the database whether it still accepts the fence, because psql exits with 0 after a
// refused write. It also records a success for --once.
func (r *runner) confirm(ctx context.Context, succeeded bool) (accepted bool, refused error) {
	record := succeeded && r.Once != ""
	recordVerifies := record && r.Postgres != nil // Postgres checks the fence as it records
	if r.Verify != nil && !recordVerifies {
		err := r.verifyFence(ctx)
		if refusal.Is(err) {
			return false, err
		}
		accepted = err == nil
		if !accepted {
			r.Warnf("after the command had ended: %v", err)
		}
	}
	if !record {
		return accepted, nil
	}
	err := r.recordSuccess(ctx)
	if refusal.Is(err) {
		return false, err
	}
	if err != nil {
		r.Warnf("the command has succeeded, but --once has not recorded that, so it may run again: %v", err)
	}
	if recordVerifies {
		return err == nil, nil
	}
	return accepted, nil
}

func (r *runner) verifyFence(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, guardTimeout)
	defer cancel()
	return r.Verify(ctx, r.lock.Fence())
}

// vanishedError is a lock that Redis lost before its time. The library calls that expired.
type vanishedError struct{ error }

func (vanishedError) Error() string {
	return "the lock is lost: Redis no longer has it, although its lease had not run out; Redis has restarted, failed over or evicted it"
}

func (e vanishedError) Unwrap() error { return e.error }

// explainLoss must be called as soon as the loss is known. err may be nil.
func (r *runner) explainLoss(err error) error {
	lost, ok := errors.AsType[*fencedlock.LostError](err)
	if end := r.leaseEnd.Load(); ok && lost.Reason == fencedlock.Expired && end != nil && time.Now().Before(*end) {
		return vanishedError{err}
	}
	return err
}

// outcome is all that is known about a job that has ended.
type outcome struct {
	child.Result
	stopCause *exitcode.Error
	lost      error // the lock
	refused   error // the fence, by the database
	accepted  bool  // the fence, by the database after the job
}

// exit explains every exit code that is not the command's.
func (o outcome) exit() *exitcode.Error {
	exit := &exitcode.Error{Code: exitcode.Lost, Interrupted: o.Interrupted, WholeGroup: o.OnlyJobGotCtrlC}
	var reason error
	switch {
	case o.EndedBy == child.Stopped && o.stopCause != nil:
		exit.Code, reason = o.stopCause.Code, o.stopCause.Err
	case o.lost != nil:
		reason = o.lost
	case o.EndedBy == child.LeaseEnding:
		reason = errors.New("the lock was about to be lost, because it was not renewed in time")
	case o.EndedBy == child.SupervisorKilled:
		exit.Code, reason = o.Code, errors.New("its supervisor was killed")
	case o.refused != nil:
		reason = errors.New("its writes may have been refused")
	default:
		exit.Code = o.Code
		return exit
	}
	if o.EndedBy == child.NotEnded {
		exit.Err = fmt.Errorf("the command exited with status %d, but %w", o.Code, reason)
	} else {
		exit.Err = fmt.Errorf("the job was ended, with status %d: %w", o.Code, reason)
	}
	if o.refused != nil {
		exit.Err = fmt.Errorf("%w; the database says: %w", exit.Err, o.refused)
	} else if o.accepted && o.lost != nil {
		exit.Err = fmt.Errorf("%w; the database has seen no newer holder, and has refused no write for this fence", exit.Err)
	}
	return exit
}
