package sqlwrap

import (
	"context"
	"database/sql/driver"
	"errors"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
)

// readAhead is how many bytes of a result are buffered so that its transaction can commit
// before the query returns. Callers that read one row of INSERT … RETURNING seldom check
// the error of Close.
const readAhead = 1 << 20

// guardedConn is a connection of a Connector. database/sql makes one call on it at a time.
type guardedConn struct {
	Conn
	connector *Connector

	tx     *guardedTx // the open transaction, or nil
	textTx bool       // BEGIN was passed through as SQL text, and its block may be open
}

// DriverConn returns the driver's own connection for the argument of sql.Conn.Raw.
func DriverConn(raw any) any {
	if c, ok := raw.(*guardedConn); ok {
		return c.Unwrap()
	}
	return raw
}

// Unwrap returns the driver's connection.
func (c *guardedConn) Unwrap() driver.Conn {
	if c.tx != nil {
		c.tx.tracker.MarkUsed()
	}
	return c.Driver()
}

// IsValid implements driver.Validator.
func (c *guardedConn) IsValid() bool { return !c.discarded && c.tx == nil && c.Conn.IsValid() }

// ResetSession implements driver.SessionResetter.
func (c *guardedConn) ResetSession(ctx context.Context) error {
	if !c.IsValid() { // an outer wrapper may not forward IsValid
		return driver.ErrBadConn
	}
	return c.Conn.ResetSession(ctx)
}

// Begin implements driver.Conn.
func (c *guardedConn) Begin() (driver.Tx, error) {
	return c.BeginTx(context.Background(), driver.TxOptions{})
}

// BeginTx implements driver.ConnBeginTx.
func (c *guardedConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	fs, err := c.connector.route(ctx)
	if err == nil {
		err = c.begin(ctx, fs, opts)
	}
	if err != nil {
		return nil, err
	}
	return c.tx, nil
}

// begin opens c.tx, guarded by fs if there are any.
func (c *guardedConn) begin(ctx context.Context, fs txguard.Fences, opts driver.TxOptions) error {
	if c.tx != nil || c.textTx && !fs.None() {
		return c.config().Package.Invalid("connection", "is in a transaction that this call is not part of: begin it with BeginTx, and use its sql.Tx")
	}
	inner, err := c.config().Dialect.Begin(ctx, &c.Conn, fs, opts)
	if err != nil {
		return err
	}
	c.tx = &guardedTx{conn: c, inner: inner, ctx: ctx, tracker: txguard.NewTracker(c.connector.db, inner, fs)}
	c.textTx = false
	return nil
}

func (c *guardedConn) config() *Config { return &c.connector.config }

// Prepare implements driver.Conn.
func (c *guardedConn) Prepare(query string) (driver.Stmt, error) {
	return c.PrepareContext(context.Background(), query)
}

// PrepareContext implements driver.ConnPrepareContext. A statement is guarded when it runs,
// but lib/pq starts a COPY when it is prepared.
func (c *guardedConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	text := c.config().Dialect.Scan(query)
	if c.tx != nil && (c.tx.err != nil || text.Has(sqltext.ClientCopy)) {
		if err := c.tx.admit(ctx, query, text); err != nil {
			return nil, err
		}
	}
	stmt, err := c.Conn.PrepareContext(ctx, query)
	if err != nil {
		if c.tx != nil && c.tx.tracker.Active() {
			_ = c.tx.inner.Classify(ctx, err) // the caller gets the driver's error
		}
		return nil, err
	}
	return &guardedStmt{Stmt: sqldriver.Stmt{Stmt: stmt, Conn: c.Conn.Conn}, conn: c, query: query, text: text}, nil
}

// ExecContext implements driver.ExecerContext.
func (c *guardedConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.exec(ctx, query, c.config().Dialect.Scan(query), func() (driver.Result, error) { return c.Conn.ExecContext(ctx, query, args) })
}

// QueryContext implements driver.QueryerContext.
func (c *guardedConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.query(ctx, query, c.config().Dialect.Scan(query), func() (driver.Rows, error) { return c.Conn.QueryContext(ctx, query, args) })
}

func (c *guardedConn) exec(ctx context.Context, query string, text sqltext.Text, send func() (driver.Result, error)) (driver.Result, error) {
	tx, err := c.enter(ctx, query, text)
	if err != nil {
		return nil, err
	}
	result, err := send()
	if tx == nil {
		c.trackUnguarded(text, err)
		return result, err
	}
	return result, tx.endStatement(ctx, err)
}

func (c *guardedConn) query(ctx context.Context, query string, text sqltext.Text, send func() (driver.Rows, error)) (driver.Rows, error) {
	tx, err := c.enter(ctx, query, text)
	if err != nil {
		return nil, err
	}
	source, err := send()
	switch {
	case tx == nil:
		c.trackUnguarded(text, err)
		return source, err
	case err != nil:
		return nil, tx.endStatement(ctx, err)
	}
	rows := sqldriver.NewRows(source, func(err error) error { return tx.endStatement(ctx, err) })
	if tx.implicit {
		if err := rows.ReadAhead(readAhead); err != nil {
			return nil, err
		}
	}
	return rows, nil
}

// enter returns the guarded transaction that a statement runs in, and begins one if need be. It
// returns nil if the statement passes through.
func (c *guardedConn) enter(ctx context.Context, query string, text sqltext.Text) (*guardedTx, error) {
	if c.tx != nil {
		if err := c.tx.admit(ctx, query, text); err != nil || !c.tx.tracker.Active() {
			return nil, err
		}
		return c.tx, nil
	}
	fs, err := c.connector.route(ctx)
	if err != nil || fs.None() {
		return nil, err
	}
	if err := c.config().Dialect.CheckAutocommit(text); err != nil {
		return nil, err
	}
	if err := c.begin(ctx, fs, driver.TxOptions{}); err != nil {
		return nil, err
	}
	c.tx.implicit = true
	return c.tx, nil
}

// trackUnguarded follows transaction control in unguarded SQL, since package driver does not
// show whether a connection is in a transaction.
func (c *guardedConn) trackUnguarded(text sqltext.Text, err error) {
	if !text.Has(sqltext.Begin|sqltext.End) || errors.Is(err, driver.ErrSkip) {
		return
	}
	if c.tx != nil {
		c.tx.escaped = c.tx.escaped || text.Has(sqltext.End)
		return
	}
	c.textTx = text.InBlock || err != nil
	if err != nil {
		c.Discard()
	}
}

// guardedStmt is a prepared statement of a guardedConn.
type guardedStmt struct {
	sqldriver.Stmt
	conn  *guardedConn
	query string
	text  sqltext.Text
}

// ExecContext implements driver.StmtExecContext.
func (s *guardedStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.conn.exec(ctx, s.query, s.text, func() (driver.Result, error) { return s.Stmt.ExecContext(ctx, args) })
}

// QueryContext implements driver.StmtQueryContext.
func (s *guardedStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.conn.query(ctx, s.query, s.text, func() (driver.Rows, error) { return s.Stmt.QueryContext(ctx, args) })
}
