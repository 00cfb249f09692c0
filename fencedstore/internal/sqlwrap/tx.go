package sqlwrap

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
)

// guardedTx is a transaction of a guardedConn. Until a fence guards it, it only forwards.
type guardedTx struct {
	conn    *guardedConn
	inner   Tx
	ctx     context.Context // of BeginTx
	tracker *txguard.Tracker
	opts    TxOptions

	stopLimit func() // nil unless it is limited; an implicit transaction has the limit of its statement

	endedBySQL bool  // SQL text ended it before any fence guarded it
	err        error // why it was rolled back ahead of Commit or Rollback
}

// admit returns nil if a statement may be sent. After a refusal the transaction is rolled back.
func (t *guardedTx) admit(ctx context.Context, text sqltext.Text, args ...any) error {
	if t.err != nil {
		return t.err
	}
	err := t.tracker.Before(ctx, text, args...)
	if failed, ok := errors.AsType[*txguard.StatementError](err); ok {
		return t.endStatement(ctx, failed.Err)
	}
	switch {
	case err != nil || !t.tracker.Active():
	case t.endedBySQL:
		err = t.conn.config().Package.Invalid("sql", "has a fence, but earlier SQL text has ended its transaction")
	default:
		err = t.inner.Admit(ctx, text)
	}
	return t.abortOn(err)
}

// abortOn rolls back unless err is nil, and returns err.
func (t *guardedTx) abortOn(err error) error {
	if err == nil {
		return nil
	}
	_ = t.rollback()
	t.err = err
	if t.opts.Implicit {
		t.conn.tx = nil
	}
	return t.conn.discardIfUsed(err)
}

// endStatement returns the caller's error for a statement that ended with err, and ends an
// implicit transaction.
func (t *guardedTx) endStatement(ctx context.Context, err error) error {
	switch {
	case err == nil && t.opts.Implicit:
		return t.Commit()
	case err == nil:
		return nil
	case t.opts.Implicit:
		_ = t.Rollback() // so database/sql may retry an ErrBadConn
	}
	if errors.Is(err, driver.ErrSkip) { // nothing was sent, and database/sql prepares the statement
		return err
	}
	return t.classify(ctx, err)
}

// classify returns the caller's error for a call that has failed with err.
func (t *guardedTx) classify(ctx context.Context, err error) error {
	err = storekit.WithContextErr(ctx, t.inner.Classify(ctx, err))
	return storekit.WithContextErr(t.ctx, err)
}

// Commit implements driver.Tx.
func (t *guardedTx) Commit() error {
	defer t.endLimit()
	if err := t.verify(); err != nil {
		_ = t.Rollback()
		err = t.conn.discardIfUsed(err)
		return fmt.Errorf("%s: %w: %w", t.conn.config().Package, txguard.ErrRolledBack, storekit.WithContextErr(t.ctx, err))
	}
	t.conn.tx = nil
	defer t.tracker.Close()
	unknown, err := t.inner.Commit()
	if !t.tracker.Active() {
		return err
	}
	err = storekit.WithContextErr(t.ctx, err)
	if !unknown {
		return err
	}
	t.conn.Discard()
	err = &fencedstore.UnknownOutcomeError{Op: "commit", Fence: t.tracker.First(), Err: sqldriver.NoRetry(err)}
	if t.opts.Text.Reads { // it may have called a function that writes, but is not worth an alert
		return err
	}
	return fencedstore.ReportWrite(t.ctx, err)
}

// verify returns why COMMIT must not be sent, or nil.
func (t *guardedTx) verify() error {
	switch {
	case t.err != nil || !t.tracker.Active():
		return t.err
	case t.ctx.Err() != nil:
		return t.ctx.Err()
	}
	if err := t.tracker.BeforeCommit(t.ctx); err != nil {
		return err
	}
	return t.inner.Verify(t.ctx)
}

// Rollback implements driver.Tx.
func (t *guardedTx) Rollback() error {
	defer t.endLimit()
	t.conn.tx = nil
	// database/sql refuses the statements of a transaction whose context has ended. A lone statement
	// fails as on the bare handle, unless the end of its lock has cut it off.
	if t.tracker.Active() && (!t.opts.Implicit || txguard.LeaseOver(t.ctx)) {
		_ = t.conn.discardIfUsed(t.ctx.Err())
	}
	if t.err == nil { // otherwise abortOn has rolled back
		return t.rollback()
	}
	return nil
}

func (t *guardedTx) rollback() error {
	defer t.tracker.Close()
	err := t.inner.Rollback()
	if err != nil {
		t.conn.Discard()
	}
	return err
}
