package pgxtx

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
)

// checkedTx wraps a pgx transaction or savepoint, and checks each statement with state.admit before
// sending it.
type checkedTx struct {
	pgx.Tx
	state *transaction
}

// These texts stand for calls that have no SQL string to scan.
var (
	ordinaryStatement = sqltext.Text{Statements: 1}
	copyStatement     = sqltext.Text{Statements: 1, Alters: true}
)

// Begin implements pgx.Tx.
func (c *checkedTx) Begin(ctx context.Context) (pgx.Tx, error) {
	c.state.savepoints++
	// Use the same savepoint name as pgx. If we later restart the transaction, we recreate the
	// savepoint under this name, and pgx must still be able to release it or roll back to it.
	name := "sp_" + strconv.Itoa(c.state.savepoints)
	if err := c.state.admit(ctx, sqlscan.Scan("savepoint "+name)); err != nil {
		return nil, err
	}
	nested, err := c.Tx.Begin(ctx)
	if err != nil {
		return nil, err
	}
	return &nestedTx{checkedTx: checkedTx{nested, c.state}, name: name, olderFences: c.state.tracker.Len()}, nil
}

// Exec implements pgx.Tx.
func (c *checkedTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	if err := c.state.admit(ctx, c.state.describe(sql, args), args...); err != nil {
		return pgconn.CommandTag{}, err
	}
	tag, err := unfencedDB{c.Tx}.Exec(ctx, sql, args...)
	if c.state.execErr == nil {
		c.state.execErr = err
	}
	if err == nil {
		err = c.state.abortOn(ctx, c.state.tracker.After(ctx))
	}
	return tag, err
}

// Query implements pgx.Tx.
func (c *checkedTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if err := c.state.admit(ctx, c.state.describe(sql, args), args...); err != nil {
		return failedRows(err), err
	}
	return unfencedDB{c.Tx}.Query(ctx, sql, args...)
}

// QueryRow implements pgx.Tx.
func (c *checkedTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	if err := c.state.admit(ctx, c.state.describe(sql, args), args...); err != nil {
		return row{failedRows(err)}
	}
	return unfencedDB{c.Tx}.QueryRow(ctx, sql, args...)
}

// SendBatch implements pgx.Tx.
func (c *checkedTx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	texts := make([]sqltext.Text, len(b.QueuedQueries))
	for i, q := range b.QueuedQueries {
		texts[i] = c.state.describe(q.SQL, q.Arguments)
		if len(q.Arguments) > 0 {
			// Mark the query as not replayable. If SET TRANSACTION or LOCK TABLE makes us restart
			// the transaction, we replay the batch as one SQL string, which cannot carry arguments.
			texts[i].Prologue = sqltext.Prologue{}
		}
	}
	if err := c.state.admit(ctx, sqltext.Join(texts)); err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	return unfencedDB{c.Tx}.SendBatch(ctx, b)
}

// CopyFrom implements pgx.Tx.
func (c *checkedTx) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, src pgx.CopyFromSource) (int64, error) {
	if err := c.state.admit(ctx, copyStatement); err != nil {
		return 0, err
	}
	return unfencedDB{c.Tx}.CopyFrom(ctx, table, columns, src)
}

// Prepare implements pgx.Tx.
func (c *checkedTx) Prepare(ctx context.Context, name, sql string) (*pgconn.StatementDescription, error) {
	text := c.state.describe(sql, nil)
	if text.Prologue.Whole {
		// Hide statements such as SET and LOCK from admit, which would treat them as executed.
		// Preparing them has no effect on the transaction.
		text = sqltext.Text{}
	}
	// Preparing a write changes no data, so it needs no fence.
	text.Writes = false
	text.Alters = false
	if err := c.state.admit(ctx, text); err != nil {
		return nil, err
	}
	// The transaction keeps both strings, and the caller may reuse their memory.
	name = strings.Clone(name)
	sql = strings.Clone(sql)
	description, err := c.Tx.Prepare(ctx, name, sql)
	if err == nil && name != "" {
		if c.state.prepared == nil {
			c.state.prepared = map[string]string{}
		}
		c.state.prepared[name] = sql
	}
	return description, err
}

// Conn implements pgx.Tx.
func (c *checkedTx) Conn() *pgx.Conn {
	c.state.noteUncheckedSQL()
	c.noteRawAccess()
	return c.Tx.Conn()
}

// LargeObjects implements pgx.Tx.
func (c *checkedTx) LargeObjects() pgx.LargeObjects {
	c.noteRawAccess()
	return c.Tx.LargeObjects()
}

func (c *checkedTx) noteRawAccess() {
	c.state.rawAccess = true
	c.state.tracker.DisableRestart()
}

// nestedTx is a savepoint.
type nestedTx struct {
	checkedTx
	name        string
	olderFences int // how many fences had joined before the savepoint
}

// Rollback implements pgx.Tx.
func (n *nestedTx) Rollback(ctx context.Context) error {
	err := n.Tx.Rollback(ctx)
	if !errors.Is(err, pgx.ErrTxClosed) {
		_ = n.state.tracker.Before(ctx, sqlscan.Scan("rollback to "+n.name)) // only records the rollback, and cannot fail
		if err == nil {
			n.state.tracker.NoteUndone(n.olderFences)
		}
	}
	return err
}

// rootTx is the outermost checkedTx, whose Commit and Rollback end the transaction.
type rootTx struct{ checkedTx }

// Commit implements pgx.Tx.
func (r *rootTx) Commit(ctx context.Context) error {
	if r.state.ended {
		return r.state.closedError()
	}
	r.state.endedByCaller = true
	// Calls through Conn or LargeObjects bypass this wrapper, so we never checked the fences in
	// their contexts. As a substitute, check the fences in Commit's context.
	if r.state.rawAccess {
		if err := r.state.admit(ctx, ordinaryStatement); err != nil {
			return r.state.abortOn(ctx, err)
		}
	}
	return r.state.commit(ctx)
}

// Rollback implements pgx.Tx. It works even if ctx has ended. If the server cannot be told,
// pgx closes the connection, which rolls back as well.
func (r *rootTx) Rollback(ctx context.Context) error {
	if r.state.ended {
		return pgx.ErrTxClosed
	}
	r.state.endedByCaller = true
	r.state.abort(ctx, errRolledBack)
	return nil
}
