package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

// ErrSavepoint says that a guard was asked for inside a savepoint: a rollback to it would
// drop the guard unnoticed, and the transaction could write on. Guard the transaction
// before its first savepoint.
var ErrSavepoint = errors.New("postgres: a guard inside a savepoint would be lost with it")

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
// idle_in_transaction_session_timeout, unless that is shorter already. Under a lease it is at
// most [DefaultIdleTimeout] or the rest of the lease, whichever is longer. The caller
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
func Guard(ctx context.Context, tx pgx.Tx, f fencedstore.Fence) error {
	return guardTx(ctx, tx, oneFence(f))
}

// GuardSQL is [Guard] for database/sql, with pgx's driver, lib/pq or bun's pgdriver.
// [NewConnector] guards transactions without a call in each.
func GuardSQL(ctx context.Context, tx *sql.Tx, f fencedstore.Fence) error {
	return guardSQLTx(ctx, tx, oneFence(f))
}

var errNilTx = errors.New("the transaction is nil")

func guardTx(ctx context.Context, tx pgx.Tx, fs fences) error {
	if err := fs.begun(ctx, "guard"); err != nil {
		return err
	}
	if missing(tx) {
		return failed(ctx, "guard", fs.first(), errNilTx)
	}
	return guardOpenTx(ctx, pgxExec(tx), fs, callerIdle(ctx))
}

func guardSQLTx(ctx context.Context, tx *sql.Tx, fs fences) error {
	if err := fs.begun(ctx, "guard"); err != nil {
		return err
	}
	if tx == nil {
		return failed(ctx, "guard", fs.first(), errNilTx)
	}
	return guardOpenTx(ctx, sqlExec(tx), fs, callerIdle(ctx))
}

// execFunc runs a statement in a transaction of any client.
type execFunc func(ctx context.Context, sql string, args ...any) error

func pgxExec(tx pgx.Tx) execFunc {
	return func(ctx context.Context, sql string, args ...any) error {
		_, err := tx.Exec(ctx, sql, args...)
		return err
	}
}

func sqlExec(tx *sql.Tx) execFunc {
	return func(ctx context.Context, sql string, args ...any) error {
		_, err := tx.ExecContext(ctx, sql, args...)
		return err
	}
}

func (exec execFunc) all(ctx context.Context, statements []statement) error {
	for _, st := range statements {
		if err := exec(ctx, st.sql, st.args...); err != nil {
			return err
		}
	}
	return nil
}

// guardOpenTx guards a transaction that may have run statements, and set savepoints.
func guardOpenTx(ctx context.Context, exec execFunc, fs fences, left time.Duration) error {
	statements := fs.guard(left)
	statements[0].sql = outsideSavepoints(statements[0].sql)
	return guardFailed(ctx, fs, exec.all(ctx, statements))
}

// outsideSavepoints is a guard that the server refuses inside a savepoint.
func outsideSavepoints(query string) string {
	return "select pg_catalog.pg_export_snapshot()," + strings.TrimPrefix(query, "select")
}

func guardFailed(ctx context.Context, fs fences, err error) error {
	if err == nil {
		return nil
	}
	if hasCode(err, codeActiveTransaction) {
		return fmt.Errorf("%w: guard with %v: %w", ErrSavepoint, fs.first(), err)
	}
	return failed(ctx, "guard", fs.first(), fs.refused(err))
}
