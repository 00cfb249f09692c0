package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
)

var (
	errRolledBack = fmt.Errorf("postgres: the callback rolled the transaction back: %w", pgx.ErrTxClosed)
	errEscaped    = fmt.Errorf("a statement on its connection ended the transaction: %w", pgx.ErrTxClosed)
)

// transaction is a pgx transaction that this package began and hands to its caller, as a
// checkedTx. It sees to it that no statement outlives the guard, and records how it ended.
type transaction struct {
	session     *session
	tx          pgx.Tx
	settle      settleFunc
	ownsSession bool     // its end releases the session
	guard       *txGuard // nil unless it takes fences from the contexts of its statements

	unchecked bool  // SQL may have been sent whose text was not seen
	execErr   error // of the first Exec that failed
	ended     bool
	result    error // once ended: nil if it was committed
	reported  bool  // the caller has called Commit or Rollback
}

// settleFunc makes a call's error from that of its commit. sent says that err may hide a
// commit.
type settleFunc func(ctx context.Context, sent bool, err error) error

// settleAs is the settleFunc of a call with a fence.
func settleAs(op string, f fencedstore.Fence) settleFunc {
	return func(ctx context.Context, sent bool, err error) error {
		if err != nil && !sent {
			return failed(ctx, op, f, err)
		}
		return outcome(ctx, op, f, err, true)
	}
}

// run calls fn, ends the transaction unless fn has, and reports what happened to it.
func (t *transaction) run(ctx context.Context, fn func(tx pgx.Tx) error) error {
	defer t.end(ctx, pgx.ErrTxClosed) // when fn panics
	err := unfenced(fn(t.handle()))
	if err == nil {
		return t.commit(ctx)
	}
	t.abort(ctx, err)
	switch {
	case t.committed():
		return &CallbackError{Err: err}
	case errors.Is(t.result, fencedstore.ErrUnknownOutcome) && !errors.Is(err, fencedstore.ErrUnknownOutcome):
		return fmt.Errorf("%w; %w", err, t.result)
	case errors.Is(t.result, ErrReadOnly) && !errors.Is(err, ErrReadOnly):
		return readOnly(err)
	}
	return err
}

func (t *transaction) handle() pgx.Tx { return &rootTx{checkedTx{t.tx, t}} }

func (t *transaction) committed() bool { return t.ended && t.result == nil }

// plain reports whether it is a transaction of a Repo that has met no fence.
func (t *transaction) plain() bool { return t.guard != nil && !t.guard.active() }

// status is 'T' in a transaction, 'E' in a failed one, and 'I' outside any.
func (t *transaction) status() byte { return t.tx.Conn().PgConn().TxStatus() }

// admit returns nil if a statement may be sent. Otherwise the transaction has ended.
func (t *transaction) admit(ctx context.Context, sql string, args []any) error {
	if t.ended {
		return t.closed()
	}
	text := sqlscan.Classify(sql)
	var err error
	if t.guard != nil {
		err = t.guard.before(ctx, sql, text)
	}
	if err == nil && !t.plain() {
		if err = checkInTx(text, pgx.ErrTxClosed); t.status() == 'I' {
			err = errEscaped
		}
	}
	if err != nil {
		t.abort(ctx, err)
		return t.result
	}
	t.unchecked = t.unchecked || hidesText(sql, args)
	return nil
}

// closed is the error of a statement after the end. It says why, unless the caller knows.
func (t *transaction) closed() error {
	if t.reported || t.result == nil {
		return pgx.ErrTxClosed
	}
	return fmt.Errorf("%w: %w", pgx.ErrTxClosed, t.result)
}

// hidesText reports whether pgx may send something other than sql: a prepared statement of
// that name, or the output of a query rewriter.
func hidesText(sql string, args []any) bool {
	for _, arg := range args {
		switch arg.(type) {
		case pgx.NamedArgs, pgx.StrictNamedArgs:
		case pgx.QueryRewriter:
			return true
		}
	}
	return sql != "" && !strings.ContainsAny(sql, " \t\n")
}

// verify returns errEscaped if the connection is no longer in the transaction that was
// begun. It asks the server only after unchecked SQL, and when the lease is over: at COMMIT
// an eviction would be an unknown outcome.
func (t *transaction) verify(ctx context.Context) error {
	if t.plain() {
		return nil
	}
	same := t.status() != 'I'
	if (t.unchecked || leaseOver(ctx)) && t.status() == 'T' {
		if err := t.tx.QueryRow(ctx, sameTxSQL).Scan(&same); err != nil {
			return err
		}
	}
	if !same {
		return errEscaped
	}
	return nil
}

// commit commits unless the transaction has ended, and returns its result.
func (t *transaction) commit(ctx context.Context) error {
	switch {
	case t.ended:
	case t.plain():
		t.end(ctx, t.tx.Commit(ctx))
	default:
		err := t.verify(ctx)
		sent := errors.Is(err, errEscaped)
		if err == nil {
			sent, err = t.session.tryCommit(ctx, t.tx)
		}
		t.end(ctx, t.settle(ctx, sent, err))
	}
	return t.result
}

// abort rolls back because of cause, unless the transaction has ended.
func (t *transaction) abort(ctx context.Context, cause error) {
	if !t.ended && errors.Is(t.verify(ctx), errEscaped) {
		cause = t.settle(ctx, true, errEscaped)
	}
	t.end(ctx, cause)
}

// end records the result, and rolls back unless that is nil. Only the first call counts.
func (t *transaction) end(ctx context.Context, result error) {
	if t.ended {
		return
	}
	t.ended, t.result = true, result
	if t.ownsSession {
		defer t.session.release()
	}
	if result != nil {
		rollback(ctx, t.tx)
		if !t.plain() {
			t.dropIfReadOnly(ctx)
		}
	}
}

// dropIfReadOnly follows a rollback, whose caller may have kept a statement's error to itself.
func (t *transaction) dropIfReadOnly(ctx context.Context) {
	if refusesWrites(t.result) {
		t.result = t.session.dropIfReadOnly(ctx, t.result)
	} else {
		_ = t.session.dropIfReadOnly(ctx, t.execErr)
	}
}

// finish ends the transaction of a single statement or batch, whose error is err.
func (t *transaction) finish(ctx context.Context, err error) error {
	if err != nil {
		t.abort(ctx, withCause(ctx, unfenced(err)))
	}
	return t.commit(ctx)
}
