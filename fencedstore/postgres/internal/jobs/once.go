// Package jobs runs work that needs no lock: once for a key, or for each row of a table.
package jobs

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxtx"
	"github.com/fenced-go/fenced/internal/phrase"
	"github.com/fenced-go/fenced/internal/shorten"
)

// RunOnce runs fn and records key in one transaction. It skips fn if key is already recorded.
func RunOnce(ctx context.Context, db pgxtx.JobDB, key string, fn func(tx pgx.Tx) error) (ran bool, err error) {
	if fn == nil {
		return false, pgerr.Package.Invalid("fn", "is nil")
	}
	if err := checkKey(key); err != nil {
		return false, err
	}
	ctx, guard, err := db.NewGuard(ctx)
	if err != nil {
		return false, err
	}
	call := onceCall(key)
	conn, err := pgxconn.Acquire(ctx, db.Runner.DB)
	if err != nil {
		return false, call.Wrap(ctx, err)
	}
	defer conn.Release()
	tx, first, err := beginOnce(ctx, conn, guard, key)
	if failure := guard.Failure(ctx, err); failure != nil {
		return false, failure
	}
	if err != nil {
		return false, call.Wrap(ctx, asOnceError(ctx, err))
	}
	if !first {
		// Another caller has done the work, but it may not be replicated yet. Skip fn and commit
		// anyway, to wait for the synchronous standby. Only commits with a write wait, so
		// fencedstore.once has made a dummy write.
		fn = nil
	}
	committed, err := guard.Run(ctx, conn, tx, call.WrapCommit, fn)
	return first && committed, err
}

// Once records key in tx, and reports whether tx is the first transaction to do so.
func Once(ctx context.Context, tx pgx.Tx, key string) (first bool, err error) {
	if err := checkKey(key); err != nil {
		return false, err
	}
	call := onceCall(key)
	if storekit.IsNil(tx) {
		return false, call.Wrap(ctx, pgerr.ErrNilTx)
	}
	if err := pgerr.Package.CheckContext(ctx); err != nil {
		return false, call.Wrap(ctx, err)
	}
	st := onceStatement(ctx, key, pgsql.CallerIdle(ctx, pgsql.DefaultIdle))
	if err := tx.QueryRow(ctx, st.SQL, st.Args...).Scan(&first); err != nil {
		return false, call.Wrap(ctx, asOnceError(ctx, err))
	}
	return first, nil
}

func onceCall(key string) pgerr.Call { return pgerr.Call(fmt.Sprintf(phrase.Once, shorten.Text(key))) }

func onceStatement(ctx context.Context, key string, idle time.Duration) pgsql.Statement {
	wait := pgsql.Timeout(ctx, 0)
	wait -= wait / 8 // so that the server's answer arrives before ctx ends
	return pgsql.Once(key, wait, pgsql.Timeout(ctx, idle))
}

// beginOnce sends BEGIN, the guard and fencedstore.once together.
func beginOnce(ctx context.Context, conn *pgxconn.Conn, guard *pgxtx.JobGuard, key string) (tx pgx.Tx, first bool, err error) {
	err = conn.Retry(ctx, func() error {
		b := &pgx.Batch{}
		st := onceStatement(ctx, key, pgsql.DefaultIdle)
		b.BeginTx(pgx.TxOptions{})
		guard.Queue(b)
		b.Queue(st.SQL, st.Args...).QueryRow(func(row pgx.Row) error { return row.Scan(&first) })
		b.Queue(pgsql.MarkTx)
		tx, err = pgxconn.Begin(ctx, conn, b)
		return err
	})
	return tx, first, err
}

func checkKey(key string) error {
	switch {
	case key == "":
		return pgerr.Package.Invalid("key", "is empty")
	case len(key) > fencedstore.MaxResource:
		return pgerr.Package.Invalid("key", fmt.Sprintf("has %d bytes, at most %d are allowed", len(key), fencedstore.MaxResource))
	}
	return nil
}

// asOnceError classifies an error from the SQL function fencedstore.once. A server-side timeout
// means that another caller still holds the key, and becomes ErrInProgress.
func asOnceError(ctx context.Context, err error) error {
	if pgerr.HasCode(err, pgerr.CodeLockTimeout) || (pgerr.HasCode(err, pgerr.CodeCancelled) && ctx.Err() == nil) {
		err = fmt.Errorf("%w: %w", pgerr.ErrInProgress, err)
	}
	return pgerr.AsSetupError(err)
}
