package sqlwrap

import (
	"cmp"
	"context"
	"database/sql/driver"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
)

// guardedConn is a connection of a Connector. database/sql makes one call on it at a time.
type guardedConn struct {
	Conn
	connector *Connector
	session   Session
	columns   map[string]*sqldriver.Description // of the queries that a Pipeliner may send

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
	var fs txguard.Fences
	if !belowWrapper(ctx) {
		var err error
		fs, err = c.connector.route(ctx)
		if err := cmp.Or(err, c.checkIdle(fs)); err != nil {
			return nil, err
		}
	}
	if err := c.begin(ctx, fs, &opts); err != nil {
		return nil, err
	}
	return c.tx, nil
}

// outerWrapperKey marks the context with which a wrapper begins a transaction. If the handle is
// wrapped twice, the inner wrapper leaves that transaction to the outer one.
type outerWrapperKey struct{}

func belowWrapper(ctx context.Context) bool { return ctx.Value(outerWrapperKey{}) != nil }

// checkIdle returns an error if a transaction with fs cannot begin.
func (c *guardedConn) checkIdle(fs txguard.Fences) error {
	if c.tx != nil || c.textTx && !fs.None() {
		return c.config().Package.Invalid("connection", "is in a transaction that this call is not part of (or, on MySQL, under LOCK TABLES): begin it with BeginTx, and use its sql.Tx")
	}
	return nil
}

// begin opens c.tx, guarded by fs if there are any. opts is that of [Session].
func (c *guardedConn) begin(ctx context.Context, fs txguard.Fences, opts *driver.TxOptions) error {
	inner, err := c.session.Begin(context.WithValue(ctx, outerWrapperKey{}, true), fs, opts)
	if err != nil {
		return err
	}
	tracker := txguard.NewTracker(inner, fs, &c.connector.db, !belowWrapper(ctx))
	c.tx = &guardedTx{conn: c, inner: inner, ctx: ctx, tracker: tracker, implicit: opts == nil}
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
	text := c.connector.dialect.Scan(query)
	if c.tx != nil && (c.tx.err != nil || text.Has(sqltext.ClientCopy)) {
		if err := c.tx.admit(ctx, text); err != nil {
			return nil, err
		}
	}
	stmt, err := c.Conn.PrepareContext(ctx, query)
	if err != nil {
		if c.tx != nil && c.tx.tracker.Active() {
			return nil, c.tx.inner.Classify(ctx, err)
		}
		return nil, c.connector.dialect.ClassifyUnguarded(err)
	}
	return &guardedStmt{Stmt: sqldriver.Stmt{Stmt: stmt, Conn: c.Conn.Conn}, conn: c, query: query, text: text}, nil
}

// ExecContext implements driver.ExecerContext.
func (c *guardedConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.exec(ctx, Statement{query, c.connector.dialect.Scan(query), args, false}, func() (driver.Result, error) { return c.Conn.ExecContext(ctx, query, args) })
}

// QueryContext implements driver.QueryerContext.
func (c *guardedConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.query(ctx, Statement{query, c.connector.dialect.Scan(query), args, false}, func() (driver.Rows, error) { return c.Conn.QueryContext(ctx, query, args) })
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
	if tx := s.conn.tx; tx != nil && s.text.Has(sqltext.ClientCopy) && !tx.tracker.Covers(ctx) { // no guard can be sent now
		return nil, s.conn.config().Package.Invalid("ctx", "has a fence that came after the COPY began: pass it to BeginTx or PrepareContext")
	}
	return s.conn.exec(ctx, Statement{s.query, s.text, args, true}, func() (driver.Result, error) { return s.Stmt.ExecContext(ctx, args) })
}

// QueryContext implements driver.StmtQueryContext.
func (s *guardedStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.conn.query(ctx, Statement{s.query, s.text, args, true}, func() (driver.Rows, error) { return s.Stmt.QueryContext(ctx, args) })
}
