package programs_test

import (
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/uptrace/bun/driver/pgdriver"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// isIncomparable reports whether two runs need not agree from a step on, even if that step's replies
// do. w is the step on the wrapped handle, and b on the bare one.
func (r *run) isIncomparable(w, b *event) bool {
	isLone := w.tx.depth == 0 && w.fences != ""
	isAborted := class(w.err) == "25P02" || class(b.err) == "25P02"
	isCall := w.op == send || w.op == begin
	switch {
	case w.op == cancelTx && !r.isRepo(): // database/sql rolls back in the background
	case b.busy && class(b.err) == clientError: // the driver refuses a call while rows are open
	case (b.busy || w.busy) && r.isRepo() && isCall: // the same
	case w.life == endedBefore && w.tx.depth == 0 && !r.isRepo(): // the driver may drop a pinned connection
	case class(w.err) == "42P05" || class(b.err) == "42P05": // a failed batch has confused pgx's statement cache
	case w.variant == inBatch && w.tx.depth > 0 && w.has(setsMode) && len(w.sql) > 1 && (class(b.err) == "25001" || w.fences == ""): // it depends on that cache
	case isAborted && w.variant == leftOpen: // the cache decides whether Query or its rows fail
	case isAborted && w.variant == inBatch && len(w.sql) > 1 && w.has(undoes): // and whether the batch gets to its ROLLBACK TO
	case isLone && r.name == "pgdriver" && w.variant == asQueryRow && class(b.err) == "22012": // an error among unread rows closes its connection
	case w.fences != "" && len(w.sql) > 1 && w.err != nil && class(b.err) == "42601": // leading statements run before the driver refuses the text
	case isLone && r.isRepo() && w.variant == leftOpen && w.has(commitsLate):
	case isLone && r.isMySQL() && len(w.sql) > 1 && w.err != nil: // statements in one text fail together
	default:
		return false
	}
	return true
}

// isDocumented is the list of deliberate differences. The comments of postgres.NewConnector,
// postgres.Repo, postgres.Store.InTx and package mysql have each. A case tests the rule's conditions
// too, so that a refusal without a reason is still found.
func (r *run) isDocumented(w, b *event) bool {
	got := class(w.err)
	invalid := errors.Is(w.err, fencedstore.ErrInvalidArgument)
	savepoint := errors.Is(w.err, postgres.ErrSavepoint) || errors.Is(w.err, mysql.ErrSavepoint)
	notClaimed := errors.Is(w.err, fencedstore.ErrNotClaimed)
	isReadOnly := w.tx.begin.opts.ReadOnly || (w.tx.depth > 0 && w.has(readOnly)) || w.tx.sent&readOnly != 0
	level := w.tx.begin.opts.Isolation
	hidesGuardsEnd := w.tx.sent&resets != 0 || w.tx.hidden&undoes != 0
	setsModeLater := len(w.sql) > 1 && step{sql: w.sql[1:]}.has(setsMode)
	noFence := errors.Is(w.err, fencedstore.ErrNoFence) || got == "ZF004"
	switch {
	case noFence && w.has(protected) && !strings.Contains(w.fences, "A"): // the table demands the fence
	case noFence && w.has(protected) && (w.has(resets) || hidesGuardsEnd): // the transaction no longer shows the fence
	case noFence && r.isMySQL() && w.tx.depth > 0 && r.kinds[0] != sameHandle && len(r.held) > 1: // the check of such a lock is delayed
	case w.op == rollback && w.err == nil && (r.isRepo() || w.tx.touched): // a lost connection has rolled back too
	case w.fences == "" && w.locks == "" && !w.tx.touched: // nothing else may differ without a fence
		return false

	case invalid && w.has(refused): // the statement could end the guard
	case invalid && w.tx.depth == 0 && w.has(saves|undoes|forgets): // a savepoint needs a transaction
	case w.err != nil && w.tx.sent&endsTx != 0: // SQL or the server has ended the transaction
	case savepoint && len(w.sql) > 1 && w.has(undoes): // ROLLBACK TO must be sent by itself
	case savepoint && w.tx.hidden&saves != 0: // the wrapper did not see the savepoint
	case (invalid || notClaimed) && slices.ContainsFunc(r.events, r.hasUnrelatedInnerLock): // the innermost lock needs its claim
	case (invalid || notClaimed || got == "40001") && w.tx.takenInside != "" && r.keepsSnapshot(w): // the snapshot is older than the lock
	case w.err == nil && b.err == nil && w.tx.takenInside != "" && r.keepsSnapshot(w): // the guard has taken the snapshot
	case invalid && isReadOnly && !r.isMySQL() && (r.keepsSnapshot(w) || level == sql.LevelReadUncommitted): // a late guard cannot lock its row
	case got == "25001" && w.has(setsMode) && (w.variant == onConn || w.tx.failed || w.tx.hasHidden || w.tx.sent&saves != 0): // the transaction cannot be restarted
	case (w.err == nil || got == "25001") && setsModeLater: // leading settings run before the guard, and again after it
	case w.has(setsMode) && class(b.err) == "25001": // a restart drops the snapshot of a Prepare
	case got == "25006" && w.tx.hidden&readOnly != 0: // the wrapper did not see READ ONLY
	case got == "25006" && w.variant == inTx && w.opts.ReadOnly: // InTxOptions cannot guard that above read committed

	case w.op == commit && w.err != nil && w.tx.failed && b.err != nil: // a failed transaction has another error
	case w.err != nil && w.tx.failed && r.name == "pgdriver": // it closes the connection if our statement finds the transaction failed
	case errors.Is(w.err, fencedstore.ErrUnknownOutcome) && hidesGuardsEnd && (w.tx.hasHidden || r.hasReleased()): // that looks like a hidden COMMIT
	case w.life == endedBefore && w.err != nil && b.err != nil && !invalid: // the context's error is wrapped
	default:
		return false
	}
	return true
}

func (r *run) hasUnrelatedInnerLock(e *event) bool {
	return e.op != lock && r.kinds[1] == unrelated && strings.HasSuffix(e.locks, "B")
}

func (r *run) hasReleased() bool {
	return slices.ContainsFunc(r.steps, func(s step) bool { return s.op == release })
}

func (r *run) keepsSnapshot(e *event) bool {
	level := e.tx.begin.opts.Isolation
	if r.isMySQL() {
		return level == sql.LevelDefault || level == sql.LevelRepeatableRead
	}
	return level >= sql.LevelRepeatableRead || e.tx.sent&raisesLevel != 0 || e.has(raisesLevel)
}

const clientError = "an error of the client"

var sentinels = []error{
	fencedstore.ErrInvalidArgument, fencedstore.ErrNotClaimed, fencedstore.ErrStale, fencedstore.ErrFenceReused, fencedstore.ErrNoFence,
	fencedstore.ErrUnknownOutcome, postgres.ErrSavepoint, postgres.ErrReadOnly, mysql.ErrSavepoint, mysql.ErrReadOnly,
}

// class reduces an error to what a caller would test for.
func class(err error) string {
	if err == nil {
		return "a result"
	}
	if i := slices.IndexFunc(sentinels, func(sentinel error) bool { return errors.Is(err, sentinel) }); i >= 0 {
		return sentinels[i].Error()
	}
	var withState interface{ SQLState() string }
	if errors.As(err, &withState) {
		return withState.SQLState()
	}
	if e, ok := errors.AsType[pgdriver.Error](err); ok {
		return e.Field('C')
	}
	if e, ok := errors.AsType[*mysqldriver.MySQLError](err); ok {
		return fmt.Sprint(e.Number)
	}
	return clientError
}
