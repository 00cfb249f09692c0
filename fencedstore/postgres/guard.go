package postgres

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// Guard puts a transaction of the caller's under the guard of f until it ends. The
// transaction has to be open: that it was ended by a COMMIT as text is not noticed. Call it
// first, before any read or write: earlier statements were not guarded. If a newer fence
// was claimed since the first of them, Guard fails at repeatable read and serializable
// with SQLSTATE 40001, and the whole transaction has to be run again.
//
// Inside a savepoint, which is what a nested transaction of pgx or of an ORM is,
// Guard returns an [ErrSavepoint]; it also does so after a nested transaction was
// rolled back, which leaves its savepoint in place. To find out, Guard calls
// pg_export_snapshot, which the server allows only outside savepoints. As a side
// effect the first snapshot is held until the transaction ends, and PREPARE
// TRANSACTION is refused.
//
// Refusals are those of [Store.InTx]. After any error the transaction can only be rolled
// back. The time that ctx has left becomes the transaction's
// idle_in_transaction_session_timeout, unless that is shorter already. Under a lease whose
// stores cannot evict, it is at most [DefaultIdleTimeout] or the rest of the lease, whichever is longer. The caller
// commits: if the answer to COMMIT does not arrive, the outcome is unknown, see
// [CommitOutcome].
//
// A transaction on several resources is guarded by one [GuardMany]. Several calls of
// Guard are safe, too, but while claims queue, two transactions that guard in different
// orders block each other for deadlock_timeout.
//
// Called last, right before COMMIT, Guard protects writes just as well, and a paused
// holder then keeps no claim waiting. But a claim does not wait for such transactions
// either: they go on reading, and hold their row locks, until they are refused. That is
// why guards come first elsewhere in this package.
//
// Advanced use: most code needs only [Store.RepoWith] or [Store.InTx].
func Guard(ctx context.Context, tx pgx.Tx, f fencedstore.Fence) error {
	return guardTx(ctx, tx, f)
}

// GuardSQL is [Guard] for database/sql, with pgx's driver, lib/pq or bun's pgdriver.
//
// Advanced use: [OpenSQL] guards transactions without a call in each.
func GuardSQL(ctx context.Context, tx *sql.Tx, f fencedstore.Fence) error {
	return guardSQLTx(ctx, tx, f)
}

func guardTx(ctx context.Context, tx pgx.Tx, given ...fencedstore.Fence) error {
	if guard.IsNil(tx) {
		return guardCallerTx(ctx, nil, given)
	}
	return guardCallerTx(ctx, pgguard.PgxClient{Tx: tx}.Run, given)
}

func guardSQLTx(ctx context.Context, tx *sql.Tx, given ...fencedstore.Fence) error {
	if tx == nil {
		return guardCallerTx(ctx, nil, given)
	}
	return guardCallerTx(ctx, func(ctx context.Context, sql string, args ...any) error {
		_, err := tx.ExecContext(ctx, sql, args...)
		return err
	}, given)
}

// guardCallerTx guards the transaction of run, which is nil for a nil transaction.
func guardCallerTx(ctx context.Context, run pgguard.RunFunc, given []fencedstore.Fence) error {
	fs := txguard.Database{}.Given(ctx, given...)
	if err := pkg.CheckCall(ctx, "guard", fs.All...); err != nil {
		return err
	}
	if run == nil {
		return pgerr.Wrap(ctx, "guard", fs.First(), pgerr.ErrNilTx)
	}
	return pgguard.GuardOpen(ctx, run, fs, pgsql.CallerIdle(ctx, idleTimeout(0, storesEvict)(fs.Lease)))
}
