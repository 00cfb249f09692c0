package postgres

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"io"
	"runtime"
	"sync"
	"time"
	"weak"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqldriver"
)

// ConnectorOptions change [NewConnector] and [OpenSQL]. A nil *ConnectorOptions and the
// zero value mean the defaults.
type ConnectorOptions struct {
	// Strict refuses statements and transactions whose context has no fence, with an
	// ErrNoFence. Statements in a guarded transaction, Ping, Prepare and the calls of an
	// [SQLStore] still pass. By default all calls without a fence pass through unchanged.
	Strict bool
	// IdleTimeout is [Options].IdleTimeout for guarded transactions. Zero means
	// DefaultIdleTimeout.
	IdleTimeout time.Duration
}

// OpenSQL is sql.Open with the driver wrapped by [NewConnector].
func OpenSQL(driverName, dataSourceName string, opts *ConnectorOptions) (*sql.DB, error) {
	inner, err := sqldriver.OpenConnector(driverName, dataSourceName)
	if err != nil {
		return nil, err
	}
	c, err := NewConnector(inner, opts)
	if err != nil {
		return nil, err
	}
	db := sql.OpenDB(c)
	key := weak.Make(db)
	opened.Store(key, c)
	runtime.AddCleanup(db, func(key weak.Pointer[sql.DB]) { opened.Delete(key) }, key)
	return db, nil
}

var opened sync.Map // weak.Pointer[sql.DB] to *connector

// connectorOf returns nil unless db is from OpenSQL.
func connectorOf(db *sql.DB) *connector {
	entry, _ := opened.Load(weak.Make(db))
	c, _ := entry.(*connector)
	return c
}

// NewConnector wraps the connector of a Postgres driver, such as pgx's, lib/pq or bun's
// pgdriver, for sql.OpenDB. Every statement and transaction is then guarded by the fences
// of its context (see [fencedstore.Tenures]), whichever ORM or generated code sends it.
// [NewSQL] makes the store that claims them. A bad argument is an
// [fencedstore.ErrInvalidArgument].
//
// A statement outside a transaction gets one of its own: BEGIN, guard, statement, COMMIT. A
// query is committed before it returns if its result takes up to 1 MiB. A larger result is
// streamed and committed at its end, which Rows.Err and Rows.Close report.
//
// A transaction is guarded when it begins. If the context of a statement carries further
// fences, they guard it from that statement on, as by [GuardSQL]. If that fails, as it does
// inside a savepoint ([ErrSavepoint]), the transaction is rolled back.
//
// Refusals are those of [Store.InTx], and SQL that would escape the guard is refused as by
// a [Repo]. Other errors of statements stay the driver's. A COMMIT whose reply is lost is
// an ErrUnknownOutcome, which database/sql does not retry.
//
// In sql.Conn.Raw, the connection's method Unwrap() driver.Conn returns the driver's own,
// which is not guarded.
func NewConnector(inner driver.Connector, opts *ConnectorOptions) (driver.Connector, error) {
	if missing(inner) {
		return nil, invalid("inner", "is nil")
	}
	if opts == nil {
		opts = &ConnectorOptions{}
	}
	o, err := (&Options{IdleTimeout: opts.IdleTimeout}).complete()
	if err != nil {
		return nil, err
	}
	return &connector{Connector: inner, strict: opts.Strict, idle: o.IdleTimeout}, nil
}

// connector keeps the Driver method of the wrapped one: libraries assert its type.
type connector struct {
	driver.Connector
	strict bool
	idle   time.Duration
}

// Connect implements driver.Connector.
func (c *connector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return &sqlConn{Conn: sqldriver.Conn{Conn: conn}, connector: c}, nil
}

// Close is called by sql.DB.Close.
func (c *connector) Close() error {
	if closer, ok := c.Connector.(io.Closer); ok {
		return closer.Close()
	}
	return nil
}

// isHere reports whether store claims through c.
func (c *connector) isHere(store fencedstore.Claimer) bool {
	s, ok := store.(*SQLStore)
	return ok && s.connector.Load() == c
}

// route returns the fences of a call outside a transaction; none if it passes through.
func (c *connector) route(ctx context.Context) (fences, error) {
	if store, ok := ctx.Value(sqlStoreKey{}).(*SQLStore); ok {
		store.connector.Store(c)
		return fences{}, nil
	}
	fs := contextFences(ctx, c.isHere)
	if fs.none() && c.strict {
		return fs, fencedstore.ErrNoFence
	}
	return fs, fs.begun(ctx, "begin")
}
