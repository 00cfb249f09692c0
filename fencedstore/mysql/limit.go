package mysql

import (
	"context"
	"database/sql/driver"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
)

// withGrace wraps tx, if possible, so that Commit and Rollback return at most sqldriver.Grace after
// ctx ends.
func withGrace(ctx context.Context, conn sqldriver.Conn, tx driver.Tx) driver.Tx {
	// limitedTx bypasses tx.Commit and tx.Rollback, but a wrapping driver such as a tracer needs
	// those calls.
	if conn.Package() != sqldriver.MySQL {
		return tx
	}
	return limitedTx{ctx: ctx, conn: conn, inner: tx}
}

// limitCommitAndRollback wraps t.inner so that Commit and Rollback cannot hang for long after t.ctx
// ends. A limitedTx or TextTx already has such a timeout, and is left as it is.
func (t *tx) limitCommitAndRollback() {
	switch t.inner.(type) {
	case limitedTx, sqlwrap.TextTx:
	default:
		t.inner = withGrace(t.ctx, t.conn.Conn, t.inner)
	}
}

// limitedTx sends COMMIT and ROLLBACK as SQL statements, so that they can time out. The driver's
// own methods take no context.
type limitedTx struct {
	ctx   context.Context
	conn  sqldriver.Conn
	inner driver.Tx
}

// Commit implements driver.Tx.
func (t limitedTx) Commit() error {
	if !t.conn.IsValid() { // the connection is broken, so let the driver return its usual error
		return t.inner.Commit()
	}
	return t.conn.RunWithGrace(t.ctx, sqldriver.Grace, "COMMIT")
}

// Rollback implements driver.Tx.
func (t limitedTx) Rollback() error {
	if !t.conn.IsValid() {
		return t.inner.Rollback()
	}
	return t.conn.RunWithGrace(t.ctx, sqldriver.Grace, "ROLLBACK")
}
