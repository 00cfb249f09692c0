package postgres

import (
	"context"
	"database/sql/driver"
	"errors"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
)

// readAhead is how many bytes of a result are buffered so that its transaction can commit
// before the query returns. Callers that read one row of INSERT … RETURNING seldom check
// the error of Close.
const readAhead = 1 << 20

// sqlConn is a connection of a connector. database/sql makes one call on it at a time.
type sqlConn struct {
	sqldriver.Conn
	connector *connector

	tx     *sqlTx // the open transaction, or nil
	textTx bool   // BEGIN was passed through as SQL text, and its block may be open
	bad    bool   // its state is not known: the pool must discard it
}

// Unwrap returns the driver's connection.
func (c *sqlConn) Unwrap() driver.Conn {
	if c.tx != nil {
		c.tx.guard.used = true // a restart would undo what the caller writes through it
	}
	return c.Conn.Conn
}

// IsValid implements driver.Validator.
func (c *sqlConn) IsValid() bool { return !c.bad && c.tx == nil && c.Conn.IsValid() }

// ResetSession implements driver.SessionResetter.
func (c *sqlConn) ResetSession(ctx context.Context) error {
	if !c.IsValid() { // a wrapper around this one may not forward IsValid
		return driver.ErrBadConn
	}
	return c.Conn.ResetSession(ctx)
}

// Begin implements driver.Conn.
func (c *sqlConn) Begin() (driver.Tx, error) {
	return c.BeginTx(context.Background(), driver.TxOptions{})
}

// BeginTx implements driver.ConnBeginTx.
func (c *sqlConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	fs, err := c.connector.route(ctx)
	if err == nil {
		err = c.begin(ctx, fs, opts)
	}
	if err != nil {
		return nil, err
	}
	return c.tx, nil
}

// Prepare implements driver.Conn.
func (c *sqlConn) Prepare(query string) (driver.Stmt, error) {
	return c.PrepareContext(context.Background(), query)
}

// PrepareContext implements driver.ConnPrepareContext. A statement is guarded when it runs,
// but lib/pq starts a COPY when it is prepared.
func (c *sqlConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	text := sqlscan.Classify(query)
	if c.tx != nil && (c.tx.err != nil || text.Has(sqlscan.ClientCopy)) {
		if err := c.tx.admit(ctx, query, text); err != nil {
			return nil, err
		}
	}
	stmt, err := c.Conn.PrepareContext(ctx, query)
	if err != nil {
		if c.tx != nil {
			c.tx.maybeFailed = true
		}
		return nil, err
	}
	return &sqlStmt{Stmt: sqldriver.Stmt{Stmt: stmt, Conn: c.Conn}, conn: c, query: query, text: text}, nil
}

// ExecContext implements driver.ExecerContext.
func (c *sqlConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.exec(ctx, query, sqlscan.Classify(query), func() (driver.Result, error) { return c.Conn.ExecContext(ctx, query, args) })
}

// QueryContext implements driver.QueryerContext.
func (c *sqlConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.query(ctx, query, sqlscan.Classify(query), func() (driver.Rows, error) { return c.Conn.QueryContext(ctx, query, args) })
}

func (c *sqlConn) exec(ctx context.Context, query string, text sqlscan.Text, send func() (driver.Result, error)) (driver.Result, error) {
	tx, err := c.enter(ctx, query, text)
	if err != nil {
		return nil, err
	}
	result, err := send()
	if tx == nil {
		c.passedThrough(text, err)
		return result, err
	}
	return result, tx.statementEnded(ctx, err)
}

func (c *sqlConn) query(ctx context.Context, query string, text sqlscan.Text, send func() (driver.Rows, error)) (driver.Rows, error) {
	tx, err := c.enter(ctx, query, text)
	if err != nil {
		return nil, err
	}
	source, err := send()
	switch {
	case tx == nil:
		c.passedThrough(text, err)
		return source, err
	case err != nil:
		return nil, tx.statementEnded(ctx, err)
	}
	rows := sqldriver.NewRows(source, func(err error) error { return tx.statementEnded(ctx, err) })
	if tx.implicit {
		if err := rows.ReadAhead(readAhead); err != nil {
			return nil, err
		}
	}
	return rows, nil
}

// enter returns the guarded transaction that a statement runs in, begun for it if need be;
// nil if the statement passes through.
func (c *sqlConn) enter(ctx context.Context, query string, text sqlscan.Text) (*sqlTx, error) {
	if c.tx != nil {
		if err := c.tx.admit(ctx, query, text); err != nil || !c.tx.guard.active() {
			return nil, err
		}
		return c.tx, nil
	}
	fs, err := c.connector.route(ctx)
	if err != nil || fs.none() {
		return nil, err
	}
	if err := checkAutocommit(text); err != nil {
		return nil, err
	}
	if err := c.begin(ctx, fs, driver.TxOptions{}); err != nil {
		return nil, err
	}
	c.tx.implicit = true
	return c.tx, nil
}

// passedThrough tracks transaction control in unguarded SQL, since package driver does not
// show whether a connection is in a transaction.
func (c *sqlConn) passedThrough(text sqlscan.Text, err error) {
	if !text.Has(sqlscan.Begin|sqlscan.End) || errors.Is(err, driver.ErrSkip) {
		return
	}
	if c.tx != nil {
		c.tx.escaped = c.tx.escaped || text.Has(sqlscan.End)
		return
	}
	c.textTx = text.InBlock || err != nil
	c.bad = c.bad || err != nil
}

// sqlStmt is a prepared statement of an sqlConn.
type sqlStmt struct {
	sqldriver.Stmt
	conn  *sqlConn
	query string
	text  sqlscan.Text
}

// ExecContext implements driver.StmtExecContext.
func (s *sqlStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.conn.exec(ctx, s.query, s.text, func() (driver.Result, error) { return s.Stmt.ExecContext(ctx, args) })
}

// QueryContext implements driver.StmtQueryContext.
func (s *sqlStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.conn.query(ctx, s.query, s.text, func() (driver.Rows, error) { return s.Stmt.QueryContext(ctx, args) })
}
