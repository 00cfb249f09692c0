package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/fenced-go/fenced/cmd/fenced/internal/exitcode"
	"github.com/fenced-go/fenced/cmd/fenced/internal/runlog"
)

func now() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

func (r *runner) newRecord() runlog.Run {
	host, _ := os.Hostname()
	return runlog.Run{Label: cmp.Or(r.Acquire.Label, fmt.Sprintf("%s/%d", host, os.Getpid())), Once: r.Once, StartedAt: now()}
}

func (r *runner) recordStart(ctx context.Context) {
	r.record = r.newRecord()
	r.record.Fence, r.record.KillAfterMS = r.lock.Fence().ID, r.KillAfter.Milliseconds()
	if err := r.Runs.Record(ctx, r.record, r.Remember); err != nil {
		r.Warnf("the start of this run is not recorded: %v", err)
	}
}

// recordEnd reports whether Redis has the record.
func (r *runner) recordEnd(ctx context.Context, exit *exitcode.Error) bool {
	err := r.Runs.Record(ctx, r.withExit(r.record, exit), r.Remember)
	if err != nil {
		r.Warnf("the end of this run is not recorded: %v", err)
	}
	return err == nil
}

func (r *runner) withExit(run runlog.Run, exit *exitcode.Error) runlog.Run {
	run.EndedAt, run.ExitCode, run.KillAfterMS = cmp.Or(run.EndedAt, now()), &exit.Code, 0
	if exit.Err != nil {
		run.Error = r.Describe(exit.Err)
	}
	return run
}

// recordEarlyFailure keeps status from showing an older success after err, which ended a run before
// it had a record. It takes no lock: a broken host must not turn healthy ones away.
func (r *runner) recordEarlyFailure(ctx context.Context, err error) {
	exit, ok := errors.AsType[*exitcode.Error](err)
	if !ok {
		exit = &exitcode.Error{Code: exitcode.OwnError, Err: err}
	}
	if exit.Err == nil { // held, skipped or signalled
		return
	}
	if runs, ok := r.OpenRuns(ctx); ok {
		_ = runs.Record(ctx, r.withExit(r.newRecord(), exit), r.Remember) // the caller reports err
	}
}
