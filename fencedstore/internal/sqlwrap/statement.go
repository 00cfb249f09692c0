package sqlwrap

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
)

// exec runs st, which send passes to the driver.
func (c *guardedConn) exec(ctx context.Context, st Statement, send func() (driver.Result, error)) (driver.Result, error) {
	fs, err := c.routeStatement(ctx, st)
	if err != nil {
		return nil, err
	}
	if p, ok := c.session.(Pipeliner); ok && !fs.None() {
		if result, err := p.Exec(ctx, fs, st); !errors.Is(err, driver.ErrSkip) {
			return result, err
		}
	}
	tx, err := c.enter(ctx, fs, st)
	if err != nil {
		return nil, err
	}
	result, err := send()
	if tx == nil {
		return result, c.endUnguarded(st.Text, err)
	}
	if err == nil && !tx.implicit {
		return result, tx.abortOn(tx.tracker.After(ctx))
	}
	return result, tx.endStatement(ctx, err)
}

// query is exec for a statement with rows.
func (c *guardedConn) query(ctx context.Context, st Statement, send func() (driver.Rows, error)) (driver.Rows, error) {
	fs, err := c.routeStatement(ctx, st)
	if err != nil {
		return nil, err
	}
	if !fs.None() {
		if rows, err := c.queryPipelined(ctx, fs, st); !errors.Is(err, driver.ErrSkip) {
			return rows, err
		}
	}
	tx, err := c.enter(ctx, fs, st)
	if err != nil {
		return nil, err
	}
	source, err := send()
	switch {
	case tx == nil && err == nil && st.Text.Writes: // its refusal may come in place of the first row
		return sqldriver.NewRows(source, func(err error) error { return c.endUnguarded(st.Text, err) }), nil
	case tx == nil:
		return source, c.endUnguarded(st.Text, err)
	case err != nil:
		return nil, tx.endStatement(ctx, err)
	}
	rows := sqldriver.NewRows(source, func(err error) error { return tx.endStatement(ctx, err) })
	if tx.implicit {
		return c.commitAhead(st, rows)
	}
	return rows, nil
}

// How many bytes of rows are buffered, so that a statement outside a transaction commits before
// its query returns. Callers seldom check the error of Close, and may write to the same rows while
// they read.
const (
	// readAhead is more than the buffers of a socket hold. A larger result is streamed.
	readAhead = 16 << 20
	// writeAhead is for a statement that writes. A larger result is refused.
	writeAhead = 256 << 20
)

func bufferLimit(text sqltext.Text) int {
	if text.Writes {
		return writeAhead
	}
	return readAhead
}

// commitAhead reads rows to their end, which commits their implicit transaction.
func (c *guardedConn) commitAhead(st Statement, rows *sqldriver.Rows) (driver.Rows, error) {
	c.rememberColumns(st.SQL, rows.Described())
	ended, err := rows.ReadAhead(bufferLimit(st.Text))
	if !ended && st.Text.Writes {
		reason := fmt.Sprintf("writes, and returns more than %d MiB: nothing is committed; run it in a transaction", writeAhead>>20)
		err = rows.Abort(c.config().Package.Invalid("sql", reason))
	}
	if err != nil {
		return nil, err
	}
	return rows, nil
}

// Limits of guardedConn.columns.
const (
	maxKnownQueries = 512
	maxKnownLength  = 8 << 10
)

func (c *guardedConn) rememberColumns(query string, columns *sqldriver.Description) {
	if _, ok := c.session.(Pipeliner); !ok || len(query) > maxKnownLength {
		return
	}
	if c.columns == nil || len(c.columns) >= maxKnownQueries {
		c.columns = make(map[string]*sqldriver.Description)
	}
	c.columns[query] = columns
}

// queryPipelined returns driver.ErrSkip if it has run nothing. The commit is sent with the
// statement, so no result is refused for its size.
func (c *guardedConn) queryPipelined(ctx context.Context, fs txguard.Fences, st Statement) (driver.Rows, error) {
	p, ok := c.session.(Pipeliner)
	known := c.columns[st.SQL]
	if !ok || known == nil {
		return nil, driver.ErrSkip
	}
	source, err := p.Query(ctx, fs, st, known)
	if err != nil {
		delete(c.columns, st.SQL)
		return nil, err
	}
	rows := sqldriver.NewRows(source, func(err error) error { return err })
	if rows.Described() != known {
		delete(c.columns, st.SQL)
	}
	if _, err := rows.ReadAhead(bufferLimit(st.Text)); err != nil {
		return nil, err
	}
	return rows, nil
}

// routeStatement returns the fences for which st needs a transaction of its own.
func (c *guardedConn) routeStatement(ctx context.Context, st Statement) (txguard.Fences, error) {
	if c.tx != nil {
		return txguard.Fences{}, nil
	}
	fs, err := c.connector.route(ctx)
	if errors.Is(err, fencedstore.ErrNoFence) && st.SQL != "" && st.SQL == c.config().StrictExcept {
		return fs, nil
	}
	if err != nil || fs.None() {
		return fs, err
	}
	if err := cmp.Or(c.connector.dialect.CheckAutocommit(st.Text), c.checkIdle(fs)); err != nil {
		return fs, err
	}
	if p, ok := c.session.(Preparer); ok && len(st.Args) > 0 && !st.prepared && p.PreparesArgs() {
		return fs, driver.ErrSkip
	}
	return fs, nil
}

// enter returns the guarded transaction that st runs in, and begins one for fs. It returns nil if
// the statement passes through.
func (c *guardedConn) enter(ctx context.Context, fs txguard.Fences, st Statement) (*guardedTx, error) {
	if !fs.None() {
		if err := c.begin(ctx, fs, nil); err != nil {
			return nil, err
		}
	}
	tx := c.tx
	if tx == nil {
		return nil, nil
	}
	var args []any
	if st.Text.Prologue.SQL != "" { // which may be replayed
		args = st.Values()
	}
	if err := tx.admit(ctx, st.Text, args...); err != nil || !tx.tracker.Active() {
		return nil, err
	}
	return tx, nil
}

// endUnguarded returns the caller's error for a statement that passed through. It follows
// transaction control, since package driver does not show whether a transaction is open.
func (c *guardedConn) endUnguarded(text sqltext.Text, err error) error {
	switch {
	case !text.Has(sqltext.Begin|sqltext.End) || errors.Is(err, driver.ErrSkip):
	case c.tx != nil:
		c.tx.escaped = c.tx.escaped || text.Has(sqltext.End)
	case err != nil:
		c.textTx = true
		c.Discard()
	default:
		c.textTx = text.InBlock
	}
	if err == nil {
		return nil
	}
	return c.connector.dialect.ClassifyUnguarded(err)
}
