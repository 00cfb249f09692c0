package mysql

import (
	"context"
	"database/sql/driver"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
)

// withGrace makes the Commit and Rollback of tx end at most sqldriver.Grace after ctx. The driver's
// own take no context. The transaction of a tracer stays as it is, since only its methods can end it.
func withGrace(ctx context.Context, conn sqldriver.Conn, tx driver.Tx) driver.Tx {
	if conn.Package() != sqldriver.MySQL {
		return tx
	}
	return limitedTx{ctx: ctx, conn: conn, inner: tx}
}

// limitCommitAndRollback limits the end of a transaction that has no limit yet.
func (t *tx) limitCommitAndRollback() {
	switch t.inner.(type) {
	case limitedTx, sqlwrap.TextTx:
	default:
		t.inner = withGrace(t.ctx, t.conn.Conn, t.inner)
	}
}

// limitedTx sends what the driver's transaction would, as a statement with a context.
type limitedTx struct {
	ctx   context.Context
	conn  sqldriver.Conn
	inner driver.Tx
}

// Commit implements driver.Tx.
func (t limitedTx) Commit() error {
	if !t.conn.IsValid() { // the driver says why, and sends nothing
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
