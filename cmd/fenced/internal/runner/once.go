package runner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/cmd/fenced/internal/exitcode"
	"github.com/fenced-go/fenced/cmd/fenced/internal/refusal"
	"github.com/fenced-go/fenced/cmd/fenced/internal/runlog"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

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
