package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/mysql/internal/sqlscan"
)

// tx implements [sqlwrap.Tx]. It refuses further statements once the server has ended the
// transaction, because they would run unguarded.
//
// A transaction has two kinds of fence:
//   - A required fence is always checked, and fails unless it is the newest claim in this database.
//   - An optional fence belongs to a lock that might be unrelated to this database. It is checked
//     only if it, or a newer fence for its resource, was claimed here.
type tx struct {
	*session
	ctx   context.Context // the context passed to Begin
	inner driver.Tx

	isolation sql.IsolationLevel

	tags      []string      // the named locks to release, one entry per GET_LOCK call
	idleLimit time.Duration // the idle timeout that we set through wait_timeout, or 0 if none
	lastSent  time.Time     // when the last guarded statement was sent

	mayHaveEnded bool  // the server may have ended the transaction; checkOpen finds out
	statementErr error // the first error that may have ended the transaction, or nil

	// restoreRowCount is SQL that gives ROW_COUNT() the value of the user's last statement again. It
	// is empty if no such SQL is needed or possible.
	restoreRowCount string

	// lateRequired has the fences that were added after the transaction's first query. That query
	// may have taken a snapshot that misses the previous holder's last writes. runDelayedChecks
	// still has to rule that out.
	lateRequired []fencedstore.Fence
	// lateOptional has the fences added after BEGIN whose locks might be unrelated to this
	// database. runDelayedChecks decides which of them to check.
	lateOptional []fencedstore.Fence
	// maybeAfterBegin has the still unchecked fences whose locks may have been acquired after
	// BEGIN. The snapshot may be too old to show their claims.
	maybeAfterBegin []txguard.Lock
	// store provides a second connection, to read claims that are newer than the snapshot. It is
	// nil unless one of the caller's locks has an SQLStore on this transaction's sql.DB.
	store *SQLStore
}

// Admit implements [sqlwrap.Tx].
func (t *tx) Admit(ctx context.Context, text sqltext.Text) error {
	if err := checkKeepsGuard(text); err != nil {
		return err
	}
	asked := sqlscan.AsksFor(text.SQL)
	skipProbe := t.mayHaveEnded && t.canPostponeCheckOpen(text, asked)
	if !skipProbe {
		if err := t.checkOpen(ctx); err != nil {
			return err
		}
	}
	if t.hasDelayedChecks() && sqlscan.ReadsSnapshot(text.SQL) {
		if err := t.runDelayedChecks(ctx); err != nil {
			return err
		}
	}
	if err := t.admitQuestion(ctx, asked); err != nil {
		return err
	}
	t.mayHaveEnded = skipProbe || text.Has(sqltext.MayCommit)
	t.lastSent = time.Now()
	return nil
}

// Classify implements [sqlwrap.Tx]. It assumes that any error may have ended the transaction,
// because the server's settings decide which errors roll back.
func (t *tx) Classify(_ context.Context, err error) error {
	t.mayHaveEnded = true
	if t.statementErr == nil {
		t.statementErr = err
	}
	err = asUnfencedError(err)
	if len(t.lateOptional) > 0 && errors.Is(err, fencedstore.ErrNoFence) {
		return fmt.Errorf("%w; if that is an outer lock of the context, take it before beginning the transaction with its context", err)
	}
	return err
}

// checkOpen detects whether the server has ended the transaction, for example after a deadlock or
// an idle timeout.
func (t *tx) checkOpen(ctx context.Context) error {
	if idle := time.Since(t.lastSent); t.idleLimit > 0 && idle > t.idleLimit && ctx.Err() == nil {
		if err := t.conn.Ping(ctx); err != nil {
			return endedError{fmt.Errorf("it was idle for longer than ConnectorOptions.IdleTimeout, %v: %w", t.idleLimit, err)}
		}
	}
	if !t.mayHaveEnded {
		return nil
	}
	t.overwritten = sqlscan.AllDiagnostics
	open, err := inTransaction(ctx, t.conn.Conn)
	switch {
	case open:
		t.mayHaveEnded = false
		t.statementErr = nil
		return nil
	case err != nil:
		// The connection is lost. If an earlier statement already failed with a connection error,
		// report that original error. A MySQLError does not qualify, because the server was still
		// answering.
		if _, answered := errors.AsType[*mysqldriver.MySQLError](t.statementErr); answered {
			return endedError{err}
		}
		return endedError{cmp.Or(t.statementErr, err)}
	case t.statementErr != nil:
		return endedError{t.statementErr}
	}
	return pkg.Invalid("transaction", "was ended by an earlier statement, through a deadlock or an implicit commit, and cannot be guarded")
}

// endedError says that the server or a lost connection ended the transaction. It matches
// [ErrRolledBack].
type endedError struct{ cause error }

func (e endedError) Error() string {
	return "the transaction has ended: " + e.cause.Error()
}

// Is matches ErrRolledBack.
func (endedError) Is(target error) bool { return target == ErrRolledBack }

// Unwrap returns the cause, which callers check before they repeat a transaction.
func (e endedError) Unwrap() error { return e.cause }

// pingAfterIdle is how long a transaction may be idle before we suspect that it was evicted, and
// ping the connection before COMMIT.
const pingAfterIdle = 250 * time.Millisecond

// Verify implements [sqlwrap.Tx]. It pings the connection if an eviction may have killed it. A
// failed ping proves that nothing was committed, whereas a failed COMMIT would have an unknown
// outcome.
func (t *tx) Verify(ctx context.Context) error {
	if err := t.checkOpen(ctx); err != nil {
		return err
	}
	if t.hasDelayedChecks() {
		return t.runDelayedChecks(ctx)
	}
	if txguard.LeaseOver(ctx) || time.Since(t.lastSent) > pingAfterIdle {
		return t.conn.Ping(ctx)
	}
	return nil
}

// Commit implements [sqlwrap.Tx].
func (t *tx) Commit() (unknown bool, err error) {
	err = t.inner.Commit()
	if err != nil && !t.lastSent.IsZero() {
		t.conn.Discard() // the transaction may still be open
	}
	t.restoreSession()
	return mayHaveCommitted(err), err
}

// Rollback implements [sqlwrap.Tx].
func (t *tx) Rollback() error {
	defer t.restoreSession()
	return t.inner.Rollback()
}

// limitIdle sets wait_timeout, so that the server closes the connection if it is idle for longer
// than limit.
func (t *tx) limitIdle(ctx context.Context, limit time.Duration) error {
	if limit == 0 || t.idleLimit > 0 {
		return nil
	}
	t.idleLimit = limit
	t.overwritten = sqlscan.AllDiagnostics
	return t.conn.Run(ctx, fmt.Sprintf("SET @fenced_wait = @@wait_timeout, @@wait_timeout = CAST(LEAST(@@wait_timeout, %d) AS UNSIGNED)", (limit-1)/time.Second+1))
}

// restoreSession undoes the guard's changes that outlive the transaction: its named locks and its
// wait_timeout.
func (t *tx) restoreSession() {
	// Eviction finds connections by these named locks. A leftover lock could get the connection
	// killed during unrelated work.
	for tags := range slices.Chunk(t.tags, 4*maxUnion) {
		t.runOrDiscard("DO RELEASE_LOCK(" + strings.Join(tags, "), RELEASE_LOCK(") + ")")
	}
	if t.idleLimit > 0 {
		t.runOrDiscard("SET @@wait_timeout = @fenced_wait")
	}
	t.tags = nil
	t.idleLimit = 0
}

func (t *tx) runOrDiscard(query string) {
	t.overwritten = sqlscan.AllDiagnostics
	if t.conn.Finish(t.ctx, query) != nil {
		t.conn.Discard()
	}
}

// Restart implements [txguard.Tx]. It is a no-op. Postgres needs a restart to run statements such
// as SET TRANSACTION between BEGIN and the guard, but MySQL has no statement that must run there.
func (*tx) Restart(context.Context, sqltext.Prologue, []txguard.Statement, bool) (bool, error) {
	return false, nil
}

// NoteAccess implements [txguard.Tx]. It is a no-op, because an open MySQL transaction cannot
// change its access mode.
func (*tx) NoteAccess(sqltext.Access) {}

// Run implements [txguard.Tx]. It is only needed after a transaction restart, which never happens
// on MySQL.
func (*tx) Run(context.Context, string) error { return errors.ErrUnsupported }
