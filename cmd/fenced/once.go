package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/cmd/fenced/internal/refusal"
	"github.com/fenced-go/fenced/cmd/fenced/internal/runlog"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// recordPatience is how long a success waits for the server that must record it.
const recordPatience = time.Minute

// skipIfDone returns the exit of a run whose key of --once has succeeded.
func (r *runner) skipIfDone(ctx context.Context) error {
	if r.once == "" {
		return nil
	}
	done, err := r.isDone(ctx)
	if errors.Is(err, postgres.ErrRights) {
		err = errors.Join(err, errors.New(r.missingOnceGrant(ctx)))
	}
	if err != nil {
		return fmt.Errorf("--once: %w", err)
	}
	if !done {
		return nil
	}
	r.notef("skipped: %q has already succeeded with the key %q", r.name, r.once)
	return &exitError{}
}

func (r *runner) isDone(ctx context.Context) (bool, error) {
	if r.postgres == nil {
		return r.runs(r.name).Succeeded(ctx, r.once)
	}
	ctx, cancel := context.WithTimeout(ctx, recordPatience)
	defer cancel()
	notDone := errors.New("not done") // rolls the key back
	_, err := postgres.RunOnce(ctx, r.pool, runlog.OnceKey(r.name, r.once), func(pgx.Tx) error { return notDone })
	if errors.Is(err, notDone) {
		return false, nil
	}
	return err == nil, err
}

// recordSuccess records the key of --once, and tries again unless the database refuses the fence.
func (r *runner) recordSuccess(ctx context.Context) error {
	deadline := time.Now().Add(recordPatience)
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, 2*time.Second) {
		var err error
		if r.postgres == nil {
			err = r.runs(r.name).RecordSuccess(ctx, r.record, r.remember)
		} else {
			err = r.inGuardedTx(ctx, func(ctx context.Context, tx pgx.Tx) error {
				_, err := postgres.Once(ctx, tx, runlog.OnceKey(r.name, r.once))
				return err
			})
		}
		if err == nil || refusal.Is(err) || time.Now().After(deadline) {
			return err
		}
		<-time.After(pause)
	}
}

// missingOnceGrant returns the GRANT that --once needs, or "" if the role has it or that is unknown.
func (s *servers) missingOnceGrant(ctx context.Context) (grant string) {
	_ = s.pool.QueryRow(ctx, `select format('GRANT EXECUTE ON FUNCTION fencedstore.once TO %I', current_user)
		where not has_function_privilege('fencedstore.once(text, bigint, bigint)', 'execute')`).Scan(&grant)
	return grant
}
