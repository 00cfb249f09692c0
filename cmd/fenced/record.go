package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/fenced-go/fenced/cmd/fenced/internal/runlog"
)

func now() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

func (r *runner) newRecord() runlog.Run {
	host, _ := os.Hostname()
	return runlog.Run{Label: cmp.Or(r.acquireOptions.Label, fmt.Sprintf("%s/%d", host, os.Getpid())), Once: r.once, StartedAt: now()}
}

func (r *runner) recordStart(ctx context.Context) {
	r.record = r.newRecord()
	r.record.Fence, r.record.KillAfterMS = r.lock.Fence().ID, r.killAfter.Milliseconds()
	if err := r.runs(r.name).Record(ctx, r.record, r.remember); err != nil {
		warnf("the start of this run is not recorded: %v", err)
	}
}

// recordEnd reports whether Redis has the record.
func (r *runner) recordEnd(ctx context.Context, exit *exitError) bool {
	err := r.runs(r.name).Record(ctx, withExit(r.record, exit), r.remember)
	if err != nil {
		warnf("the end of this run is not recorded: %v", err)
	}
	return err == nil
}

func withExit(run runlog.Run, exit *exitError) runlog.Run {
	run.EndedAt, run.ExitCode, run.KillAfterMS = cmp.Or(run.EndedAt, now()), &exit.code, 0
	if exit.err != nil {
		run.Error = secrets.Redact(nameFlags(oneLine(exit.err.Error())))
	}
	return run
}

// recordEarlyFailure keeps status from showing an older success after err, which ended a run before
// it had a record. It takes no lock: a broken host must not turn healthy ones away.
func (r *runner) recordEarlyFailure(ctx context.Context, err error) {
	exit, ok := errors.AsType[*exitError](err)
	if !ok {
		exit = &exitError{code: exitOwnError, err: err}
	}
	if exit.err == nil { // held, skipped or signalled
		return
	}
	if r.clients == nil {
		_ = r.connectRedis(ctx)
	}
	if r.locker != nil {
		_ = r.runs(r.name).Record(ctx, withExit(r.newRecord(), exit), r.remember) // the caller reports err
	}
}
