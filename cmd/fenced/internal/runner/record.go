package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/cmd/fenced/internal/exitcode"
	"github.com/fenced-go/fenced/cmd/fenced/internal/runlog"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

func now() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

func (r *runner) newRecord() runlog.Run {
	host, _ := os.Hostname()
	label := cmp.Or(r.Acquire.Label, fmt.Sprintf("%s/%d", host, os.Getpid()))
	return runlog.Run{Label: label, Host: cmp.Or(host, "unknown"), Once: r.Once, StartedAt: now()}
}

func (r *runner) recordStart(ctx context.Context) {
	r.record = r.newRecord()
	r.record.Fence = r.lock.Fence().ID
	r.record.KillAfterMS = r.KillAfter.Milliseconds()
	r.record.InPostgres = r.Once != "" && r.Postgres != nil
	if err := r.Runs.Record(ctx, r.record, r.Remember); err != nil {
		r.Warnf("the start of this run is not recorded: %s", r.Describe(err))
	}
}

// recordTimeout limits the retries of each step after the job, such as recording the result. It
// also limits the lookup of the --once key under the lock.
const recordTimeout = time.Minute

// retryUntil calls try until it returns true, the deadline has passed, or a signal arrives.
func (r *runner) retryUntil(deadline time.Time, try func() bool) {
	for pause := 100 * time.Millisecond; !try() && time.Until(deadline) > pause; pause = min(2*pause, time.Second) {
		select {
		case <-r.signals:
			return
		case <-time.After(pause):
		}
	}
}

// recordEnd writes the run's result to Redis, with retries, and reports whether that worked.
func (r *runner) recordEnd(ctx context.Context, exit *exitcode.Error) bool {
	timeout := min(r.lock.Remaining(), recordTimeout)
	problem := "the end of this run is not recorded"
	if r.record.Done && r.Once != "" {
		// Keep retrying even after the lease has ended, because an unrecorded success could make
		// the job run twice.
		timeout = recordTimeout
		problem = "the command has succeeded, but only Postgres has recorded that"
		if !r.record.InPostgres {
			problem = "the command has succeeded, but that is not recorded, so it may run again"
		}
	}
	var err error
	r.retryUntil(time.Now().Add(timeout), func() bool {
		err = r.Runs.Record(ctx, r.withExit(r.record, exit), r.Remember)
		return err == nil
	})
	if err != nil {
		r.Warnf("%s: %s", problem, r.Describe(err))
	}
	return err == nil
}

func (r *runner) withExit(run runlog.Run, exit *exitcode.Error) runlog.Run {
	run.EndedAt = cmp.Or(run.EndedAt, now())
	run.ExitCode = &exit.Code
	run.KillAfterMS = 0
	if exit.Err != nil {
		run.Error = r.Describe(exit.Err)
	}
	return run
}

// recordEarlyFailure records a run that failed during setup, so that "fenced status" does not keep
// showing an older success.
//
// It writes the record without acquiring the lock. This host cannot run the job, and must not hold
// up hosts that can.
func (r *runner) recordEarlyFailure(ctx context.Context, err error) {
	exit, ok := errors.AsType[*exitcode.Error](err)
	if !ok {
		exit = &exitcode.Error{Code: exitcode.OwnError, Err: err}
	}
	if exit.Err == nil { // not a failure: the lock was held, --once skipped the job, or a signal arrived
		return
	}
	runs, ok := r.OpenRuns(ctx)
	if !ok {
		return
	}
	if r.Once != "" {
		if record, err := runs.Result(ctx, r.Once); err != nil || (record != nil && record.Done) {
			return
		}
	}
	if err := runs.Record(ctx, r.withExit(r.newRecord(), exit), r.Remember); err != nil {
		r.Warnf("the end of this run is not recorded: %s", r.Describe(err))
	}
}

// skipIfDone returns an *exitcode.Error with code 0 if a run with our --once key has already
// succeeded. It returns nil if the job should run. It is called before acquiring the lock and again
// under the lock, because another host may finish the job in between.
func (r *runner) skipIfDone(ctx context.Context) error {
	if r.Once == "" {
		return nil
	}
	done, err := r.isDone(ctx)
	if err != nil {
		return fmt.Errorf("--once: %w", err)
	}
	if !done {
		return nil
	}
	if r.RenewsSuccess {
		if err := r.Runs.Renew(ctx, r.Once, r.Remember); err != nil { // the next start tries again
			r.Warnf("the record of the success is not renewed: %s", r.Describe(err))
		}
	}
	r.notef("skipped: %q has already succeeded with the key %q", r.Name, r.Once)
	return &exitcode.Error{}
}

// isDone reports whether a run with our --once key has succeeded.
func (r *runner) isDone(ctx context.Context) (bool, error) {
	inPostgres, err := r.postgresHasKey(ctx)
	if err != nil {
		return false, err
	}
	record, err := r.Runs.Result(ctx, r.Once)
	switch {
	case inPostgres:
		// A success is recorded in Postgres first, and may not have reached Redis. Bring Redis up
		// to date.
		if record != nil && !record.Done {
			if err := r.Runs.MarkDone(ctx, *record, r.Remember); err != nil { // the next run tries again
				r.Warnf("an earlier run has succeeded, but only Postgres has recorded that: %s", r.Describe(err))
			}
		}
		return true, nil
	case record == nil:
		return false, err
	case r.Postgres != nil:
		return record.Done && !record.InPostgres, nil
	case !record.Done && record.InPostgres && r.lock != nil:
		return false, fmt.Errorf("%s has tried the key %q with Postgres, which alone knows whether it is done; set FENCED_POSTGRES here too", record.Host, r.Once)
	}
	return record.Done, nil
}

// peekTimeout limits the lookup of the --once key before the lock is acquired. The lookup blocks
// while another job has inserted the key but not committed.
const peekTimeout = time.Second

// postgresHasKey reports whether Postgres has recorded the --once key as a success.
//
// A false result is reliable only while we hold the lock. Before that, another run may still be in
// progress, and a lookup that times out also returns false.
func (r *runner) postgresHasKey(ctx context.Context) (bool, error) {
	if r.Postgres == nil {
		return false, nil
	}
	timeout := recordTimeout
	if r.lock == nil {
		timeout = peekTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	notDone := errors.New("not done") // makes RunOnce roll back its insert of the key
	_, err := postgres.RunOnce(ctx, r.Pool, runlog.OnceKey(r.Name, r.Once), func(pgx.Tx) error { return notDone })
	isSlow := errors.Is(err, postgres.ErrInProgress) || ctx.Err() != nil
	switch {
	case err == nil:
		return true, nil
	case errors.Is(err, notDone), isSlow && r.lock == nil:
		return false, nil
	case errors.Is(err, postgres.ErrInProgress):
		err = errors.New("an open transaction of an earlier run still has the key; wait for it, or find it in pg_stat_activity and end it " +
			"with pg_terminate_backend; fenced ends it by itself if the job calls fencedstore.enter first")
	}
	return false, err
}

func (r *runner) addKeyToPostgres(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, guardTimeout)
	defer cancel()
	return r.Postgres.InTx(ctx, r.lock.Fence(), func(tx pgx.Tx) error {
		_, err := postgres.Once(ctx, tx, runlog.OnceKey(r.Name, r.Once))
		return err
	})
}
