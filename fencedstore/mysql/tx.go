package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/mysql/internal/sqlscan"
	"github.com/fenced-go/fenced/internal/bridge"
)

// tx implements [sqlwrap.Tx]. It makes sure that nothing is sent once the server has ended the
// transaction, and with it the guard.
type tx struct {
	*session
	ctx   context.Context // of Begin
	inner driver.Tx

	began        bridge.Moment
	claimsByHand uint64 // their count when the transaction began
	isolation    sql.IsolationLevel

	tags      []string      // the named locks to release, once for each time that they were taken
	idleLimit time.Duration // if not 0, wait_timeout has to be restored
	lastSent  time.Time     // of the last statement under a fence

	mayHaveEnded bool  // the transaction may have ended since it was last probed
	statementErr error // of the doubt, if that is an error

	lateRequired    []fencedstore.Fence  // joined late; the snapshot may be older than their claims
	lateOptional    []fencedstore.Fence  // joined late, are optional, and were not yet looked up
	maybeAfterBegin []fencedstore.Tenure // postponed, and perhaps acquired after the transaction began
	store           *SQLStore            // of this connector, or nil if no lock has one
}

// diagnostics matches a text that may ask about the statement before it.
var diagnostics = regexp.MustCompile(`(?is)\b(row_count|found_rows|warning_count|error_count)\b|\bshow\b.*\b(warnings|errors)\b`)

// Admit implements [sqlwrap.Tx].
func (t *tx) Admit(ctx context.Context, text sqltext.Text) error {
	if err := checkKeepsGuard(text); err != nil {
		return err
	}
	// After a success the doubt is only a precaution, and the probe would change what the statement asks for.
	skipProbe := t.mayHaveEnded && t.statementErr == nil && diagnostics.MatchString(text.SQL)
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
	t.mayHaveEnded = skipProbe || text.Has(sqltext.MayCommit)
	t.lastSent = time.Now()
	return nil
}

// Classify implements [sqlwrap.Tx]. Which errors roll back depends on the server's settings, so
// every error raises a doubt.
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

// checkOpen returns an error unless the transaction is still open.
func (t *tx) checkOpen(ctx context.Context) error {
	if idle := time.Since(t.lastSent); t.idleLimit > 0 && idle > t.idleLimit && ctx.Err() == nil {
		if err := t.conn.Ping(ctx); err != nil {
			return endedError{fmt.Errorf("it was idle for longer than ConnectorOptions.IdleTimeout, %v: %w", t.idleLimit, err)}
		}
	}
	if !t.mayHaveEnded {
		return nil
	}
	open, err := inTransaction(ctx, t.conn.Conn)
	switch {
	case open:
		t.mayHaveEnded = false
		t.statementErr = nil
		return nil
	case err != nil:
		// The connection is lost. An earlier error that the server sent is not the cause of the loss.
		if _, answered := errors.AsType[*mysqldriver.MySQLError](t.statementErr); answered {
			return endedError{err}
		}
		return endedError{cmp.Or(t.statementErr, err)}
	case t.statementErr != nil:
		return endedError{t.statementErr}
	}
	return pkg.Invalid("transaction", "was ended by an earlier statement, through a deadlock or an implicit commit, and cannot be guarded")
}

// endedError is an [ErrRolledBack] that the caller has not asked for.
type endedError struct{ cause error }

func (e endedError) Error() string {
	return "the transaction has ended: " + e.cause.Error()
}

// Is implements errors.Is.
func (endedError) Is(target error) bool { return target == ErrRolledBack }

// Unwrap returns the cause, which callers check before they repeat a transaction.
func (e endedError) Unwrap() error { return e.cause }

// pingAfterIdle is how long a connection may be silent before a commit tests it.
const pingAfterIdle = 250 * time.Millisecond

// Verify implements [sqlwrap.Tx]. It tests a connection that may have been evicted: the error of
// COMMIT would look like a lost reply.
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

// limitIdle has the server close the connection after limit without a statement.
func (t *tx) limitIdle(ctx context.Context, limit time.Duration) error {
	if limit == 0 || t.idleLimit > 0 {
		return nil
	}
	t.idleLimit = limit
	return t.conn.Run(ctx, fmt.Sprintf("SET @fenced_wait = @@wait_timeout, @@wait_timeout = CAST(LEAST(@@wait_timeout, %d) AS UNSIGNED)", (limit-1)/time.Second+1))
}

// restoreSession undoes what outlives the transaction. A connection that kept a tag could be
// evicted in the middle of other work.
func (t *tx) restoreSession() {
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
	if t.conn.Finish(t.ctx, query) != nil {
		t.conn.Discard()
	}
}

// Restart implements [txguard.Tx]. No statement has to come ahead of the guard.
func (*tx) Restart(context.Context, sqltext.Prologue, []txguard.Statement, bool) (bool, error) {
	return false, nil
}

// NoteAccess implements [txguard.Tx]. An open transaction cannot change its mode.
func (*tx) NoteAccess(sqltext.Access) {}

// Run implements [txguard.Tx]. It is called only after a restart.
func (*tx) Run(context.Context, string) error { return errors.ErrUnsupported }
