package pgxtx

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// checkedTx is a transaction, or a savepoint in it, that sends only what state admits.
type checkedTx struct {
	pgx.Tx
	state *transaction
}

// Begin implements pgx.Tx.
func (c *checkedTx) Begin(ctx context.Context) (pgx.Tx, error) {
	if err := c.state.admit(ctx, "", nil); err != nil {
		return nil, err
	}
	nested, err := c.Tx.Begin(ctx)
	if err != nil {
		return nil, err
	}
	return &checkedTx{nested, c.state}, nil
}

// Exec implements pgx.Tx.
func (c *checkedTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	if err := c.state.admit(ctx, sql, args); err != nil {
		return pgconn.CommandTag{}, err
	}
	tag, err := c.Tx.Exec(ctx, sql, args...)
	if c.state.execErr == nil {
		c.state.execErr = err
	}
	return tag, err
}

// Query implements pgx.Tx.
func (c *checkedTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if err := c.state.admit(ctx, sql, args); err != nil {
		return failedRows(err), err
	}
	return c.Tx.Query(ctx, sql, args...)
}

// QueryRow implements pgx.Tx.
func (c *checkedTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	if err := c.state.admit(ctx, sql, args); err != nil {
		return row{failedRows(err)}
	}
	return c.Tx.QueryRow(ctx, sql, args...)
}

// SendBatch implements pgx.Tx.
func (c *checkedTx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	for _, q := range b.QueuedQueries {
		if err := c.state.admit(ctx, q.SQL, q.Arguments); err != nil {
			return pgx.FailedBatchResults(b, err)
		}
	}
	return c.Tx.SendBatch(ctx, b)
}

// CopyFrom implements pgx.Tx.
func (c *checkedTx) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, src pgx.CopyFromSource) (int64, error) {
	if err := c.state.admit(ctx, "", nil); err != nil {
		return 0, err
	}
	return c.Tx.CopyFrom(ctx, table, columns, src)
}

// Prepare implements pgx.Tx.
func (c *checkedTx) Prepare(ctx context.Context, name, sql string) (*pgconn.StatementDescription, error) {
	if err := c.state.admit(ctx, sql, nil); err != nil {
		return nil, err
	}
	return c.Tx.Prepare(ctx, name, sql)
}

// Conn implements pgx.Tx.
func (c *checkedTx) Conn() *pgx.Conn {
	c.state.unchecked = true
	c.markUsed()
	return c.Tx.Conn()
}

// LargeObjects implements pgx.Tx.
func (c *checkedTx) LargeObjects() pgx.LargeObjects {
	c.markUsed()
	return c.Tx.LargeObjects()
}

func (c *checkedTx) markUsed() {
	if t := c.state.tracker; t != nil {
		t.MarkUsed()
	}
}

// rootTx is the outermost checkedTx, whose Commit and Rollback end the transaction.
type rootTx struct{ checkedTx }

// Commit implements pgx.Tx.
func (r *rootTx) Commit(ctx context.Context) error {
	if r.state.ended {
		return r.state.closedError()
	}
	r.state.reported = true
	return r.state.commit(ctx)
}

// Rollback implements pgx.Tx. It works even if ctx has ended. If the server cannot be told,
// pgx closes the connection, which rolls back as well.
func (r *rootTx) Rollback(ctx context.Context) error {
	if r.state.ended {
		return pgx.ErrTxClosed
	}
	r.state.reported = true
	r.state.abort(ctx, errRolledBack)
	return nil
}
