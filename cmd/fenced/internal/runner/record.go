package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/cmd/fenced/internal/exitcode"
	"github.com/fenced-go/fenced/cmd/fenced/internal/refusal"
	"github.com/fenced-go/fenced/cmd/fenced/internal/runlog"
	"github.com/fenced-go/fenced/fencedstore/postgres"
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

// A run with --once looks for its key before it acquires, and again under the lock (skipIfDone). It
// adds the key after its job has succeeded, and before it releases (recordSuccess, from confirm).
// With --postgres the keys are there, and adding one checks the fence. Otherwise they are in Redis.

// recordPatience is how long a success waits for the server that must record it.
const recordPatience = time.Minute

// skipIfDone returns the exit of a run whose key of --once has succeeded.
func (r *runner) skipIfDone(ctx context.Context) error {
	if r.Once == "" {
		return nil
	}
	done, err := r.hasKey(ctx)
	if errors.Is(err, postgres.ErrRights) {
		err = errors.Join(err, errors.New(MissingOnceGrant(ctx, r.Pool)))
	}
	if err != nil {
		return fmt.Errorf("--once: %w", err)
	}
	if !done {
		return nil
	}
	r.notef("skipped: %q has already succeeded with the key %q", r.Name, r.Once)
	return &exitcode.Error{}
}

func (r *runner) hasKey(ctx context.Context) (bool, error) {
	if r.Postgres == nil {
		return r.Runs.Succeeded(ctx, r.Once)
	}
	ctx, cancel := context.WithTimeout(ctx, recordPatience)
	defer cancel()
	notDone := errors.New("not done") // rolls the key back
	_, err := postgres.RunOnce(ctx, r.Pool, runlog.OnceKey(r.Name, r.Once), func(pgx.Tx) error { return notDone })
	if errors.Is(err, notDone) {
		return false, nil
	}
	return err == nil, err
}

// recordSuccess records the key of --once, and tries again unless the database refuses the fence.
func (r *runner) recordSuccess(ctx context.Context) error {
	deadline := time.Now().Add(recordPatience)
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, 2*time.Second) {
		err := r.addKey(ctx)
		if err == nil || refusal.Is(err) || time.Now().After(deadline) {
			return err
		}
		<-time.After(pause)
	}
}

func (r *runner) addKey(ctx context.Context) error {
	if r.Postgres == nil {
		return r.Runs.RecordSuccess(ctx, r.record, r.Remember)
	}
	ctx, cancel := context.WithTimeout(ctx, guardTimeout)
	defer cancel()
	return r.Postgres.InTx(ctx, r.lock.Fence(), func(tx pgx.Tx) error {
		_, err := postgres.Once(ctx, tx, runlog.OnceKey(r.Name, r.Once))
		return err
	})
}

// MissingOnceGrant returns the GRANT that --once needs, or "" if the role has it or that is unknown.
func MissingOnceGrant(ctx context.Context, pool *pgxpool.Pool) (grant string) {
	_ = pool.QueryRow(ctx, `select format('GRANT EXECUTE ON FUNCTION fencedstore.once TO %I', current_user)
		where not has_function_privilege('fencedstore.once(text, bigint, bigint)', 'execute')`).Scan(&grant)
	return grant
}
