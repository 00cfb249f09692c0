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

// isIncomparable reports whether the wrapped and the bare run may diverge from this step on, even
// if the step's own results match. w is the step on the wrapped handle, and b on the bare one.
func (r *run) isIncomparable(w, b *event) bool {
	isLone := w.tx.depth == 0 && w.fences != ""
	isAborted := class(w.err) == "25P02" || class(b.err) == "25P02"
	isCall := w.op == send || w.op == begin
	switch {
	// database/sql rolls a canceled transaction back asynchronously.
	case w.op == cancelTx && !r.isRepo():
	// The bare driver refuses a call while rows are open.
	case b.busy && class(b.err) == clientError:
	// pgx refuses a call while rows are open, in either run.
	case (b.busy || w.busy) && r.isRepo() && isCall:
	// If a call's context is canceled, the driver may close the sql.Conn.
	case w.life == endedBefore && w.tx.depth == 0 && !r.isRepo():
	// After a failed batch, pgx may prepare a statement that the server already has (42P05).
	case class(w.err) == "42P05" || class(b.err) == "42P05":
	// SET TRANSACTION in a batch may fail as too late (25001), depending on which statements pgx
	// has cached.
	case w.variant == inBatch && w.tx.depth > 0 && w.has(setsMode) && len(w.sql) > 1 && (class(b.err) == "25001" || w.fences == ""):
	// In an aborted transaction, either Query or Rows.Err reports the error, depending on which
	// statements pgx has cached.
	case isAborted && w.variant == leftOpen:
	// In an aborted transaction, a batch may fail before its ROLLBACK TO, depending on which
	// statements pgx has cached.
	case isAborted && w.variant == inBatch && len(w.sql) > 1 && w.has(undoes):
	// pgdriver closes its connection after a division by zero (22012) in a row that QueryRow
	// discards.
	case isLone && r.name == "pgdriver" && w.variant == asQueryRow && class(b.err) == "22012":
	// One of several statements has a syntax error (42601). The bare driver then runs none of them,
	// but the wrapper may run the first ones.
	case w.fences != "" && len(w.sql) > 1 && w.err != nil && class(b.err) == "42601":
	case isLone && r.isRepo() && w.variant == leftOpen && w.has(commitsLate):
	// If one of several statements fails, the wrapper undoes the earlier ones. The bare driver
	// keeps them.
	case isLone && r.isMySQL() && len(w.sql) > 1 && w.err != nil:
	default:
		return false
	}
	return true
}

// isDocumented reports whether w and b differ in a way that is documented at postgres.NewConnector,
// postgres.Repo, postgres.Store.InTx, package mysql or docs/internals/drivers.md. Each case also checks
// the documented conditions, so that an unjustified error still fails the test.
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
	// A protected table refuses a write without its fence.
	case noFence && w.has(protected) && !strings.Contains(w.fences, "A"):
	// A protected table reads the fence from a Postgres setting. RESET ALL can clear that setting,
	// and so can a ROLLBACK TO that bypasses the wrapper.
	case noFence && w.has(protected) && (w.has(resets) || hidesGuardsEnd):
	// On MySQL, the wrapper delays the check of an outer lock whose Options.Stores lacks this
	// store. Until that check, a protected table refuses writes.
	case noFence && r.isMySQL() && w.tx.depth > 0 && r.kinds[0] != sameHandle && len(r.held) > 1:
	// The wrapper's Rollback succeeds on a lost connection, because the server has rolled back.
	case w.op == rollback && w.err == nil && (r.isRepo() || w.tx.touched):
	// On MySQL, the wrapper refuses a question about the previous statement if a guard may have run
	// since that statement.
	case invalid && len(w.sql) > 0 && w.sql[0].is(asks) && r.mayFollowGuard(w):
	// Without a fence, no other difference is allowed.
	case w.fences == "" && w.locks == "" && !w.tx.touched:
		return false

	// The wrapper refuses statements that could end the guarded transaction.
	case invalid && w.has(refused):
	// The wrapper refuses savepoint commands outside a transaction.
	case invalid && w.tx.depth == 0 && w.has(saves|undoes|forgets):
	// An earlier statement, or the server, has already ended the transaction.
	case w.err != nil && w.tx.sent&endsTx != 0:
	// ROLLBACK TO is refused if it is sent together with other statements.
	case savepoint && len(w.sql) > 1 && w.has(undoes):
	// The wrapper cannot roll back to a savepoint that was set directly on the connection.
	case savepoint && w.tx.hidden&saves != 0:
	// The wrapper refuses a call if the innermost lock was never claimed in this database.
	case (invalid || notClaimed) && slices.ContainsFunc(r.events, r.hasUnrelatedInnerLock):
	// The transaction took a lock after its snapshot. The wrapper refuses that, because reads could
	// miss the previous holder's writes.
	case (invalid || notClaimed || got == "40001") && w.tx.takenInside != "" && r.keepsSnapshot(w):
	// The fence check can make the transaction take its snapshot earlier. Reads may then return
	// different rows than on the bare driver.
	case w.err == nil && b.err == nil && w.tx.takenInside != "" && r.keepsSnapshot(w):
	// On Postgres, the wrapper may refuse to add a fence to an open read-only transaction. At read
	// committed, it must accept the fence.
	case invalid && isReadOnly && !r.isMySQL() && (r.keepsSnapshot(w) || level == sql.LevelReadUncommitted):
	// SET TRANSACTION fails after any query (25001), and the fence check is a query. The wrapper
	// avoids that by restarting the transaction, but cannot in these cases.
	case got == "25001" && w.has(setsMode) && (w.variant == onConn || w.tx.failed || w.tx.hasHidden || w.tx.sent&saves != 0):
	// If SET TRANSACTION follows other statements in one string, the wrapper may run the leading
	// SETs twice. The result may then differ, or be error 25001.
	case (w.err == nil || got == "25001") && setsModeLater:
	// The bare driver rejects SET TRANSACTION after a Prepare (25001). The wrapper may accept it,
	// because it restarts the transaction.
	case w.has(setsMode) && class(b.err) == "25001":
	// The transaction was made read-only without the wrapper's knowledge. A later fence check then
	// cannot lock its row (25006).
	case got == "25006" && w.tx.hidden&readOnly != 0:
	// At repeatable read or higher, InTxOptions locks a row to check the fence. A read-only
	// transaction forbids that (25006).
	case got == "25006" && w.variant == inTx && w.opts.ReadOnly:

	// Committing a failed transaction fails in both runs, but the errors may differ.
	case w.op == commit && w.err != nil && w.tx.failed && b.err != nil:
	// pgdriver closes the connection if the wrapper's own statement hits an aborted transaction.
	case w.err != nil && w.tx.failed && r.name == "pgdriver":
	// The wrapper can mistake RESET ALL or a ROLLBACK TO on tx.Conn() for a COMMIT. It then returns
	// ErrUnknownOutcome.
	case errors.Is(w.err, fencedstore.ErrUnknownOutcome) && hidesGuardsEnd && (w.tx.hasHidden || r.hasReleased()):
	// The context is already canceled, so both runs fail. Their errors may differ.
	case w.life == endedBefore && w.err != nil && b.err != nil && !invalid:
	default:
		return false
	}
	return true
}

// mayFollowGuard reports whether the wrapper may have sent SQL between e and the previous statement.
func (r *run) mayFollowGuard(e *event) bool {
	i := slices.Index(r.events, e)
	hasFence := func(e *event) bool { return e.fences != "" || e.locks != "" }
	if !slices.ContainsFunc(r.events[:i+1], hasFence) {
		return false
	}
	if i == 0 || e.tx.depth == 0 {
		return true
	}
	previous := r.events[i-1]
	isSettled := previous.op == send && previous.err == nil && !previous.has(undoes)
	return !isSettled || previous.locks != e.locks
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

// class returns a comparable name for err: its sentinel, its SQL error code, or clientError.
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
