// Package pgxconn holds one pgx connection for the length of a call. It replaces a session that
// has become read-only, and notices commits that were not replicated.
package pgxconn

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
)

// Sender is a pool, a connection or a transaction.
type Sender interface {
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
}

// DB is a pool, a connection, or a wrapper around either.
type DB interface {
	Sender
	BeginTx(ctx context.Context, opts pgx.TxOptions) (pgx.Tx, error)
}

// Conn is the connection that a call uses from its first statement to its last: guarded work
// never takes a second connection.
type Conn struct {
	DB
	conn *pgx.Conn     // nil if DB is a wrapper that hides its connection
	pool *pgxpool.Pool // nil unless DB was taken from a pool
	// resultConn is the connection behind a wrapper DB, as obtained from Rows.Conn. It may already
	// serve another call, so only its configuration may be read.
	resultConn *pgx.Conn
	write      *sentWrite // the latest batch of a Writer, or nil
}

// Acquire takes a connection from db. An error means that nothing was sent.
func Acquire(ctx context.Context, db DB) (*Conn, error) {
	if err := pgerr.Package.CheckContext(ctx); err != nil {
		return nil, err
	}
	c, err := connect(ctx, db)
	if err != nil {
		return nil, err
	}
	// Refuse a connection with an open transaction. Our statements would join it, and report
	// success without having committed.
	if c.alive() && c.conn.PgConn().TxStatus() != 'I' {
		c.Release()
		return nil, pgerr.Package.Invalid("db", "is a connection with an open transaction: end it first, or use Guard")
	}
	ResetReplicated(c.conn)
	return c, nil
}

func connect(ctx context.Context, db DB) (*Conn, error) {
	switch db := db.(type) {
	case *pgxpool.Pool:
		c, err := db.Acquire(ctx)
		if err != nil {
			return nil, err
		}
		return &Conn{DB: c, conn: c.Conn(), pool: db}, nil
	case *pgxpool.Conn:
		return &Conn{DB: db, conn: db.Conn()}, nil
	case *pgx.Conn:
		return &Conn{DB: db, conn: db}, nil
	default:
		return &Conn{DB: db}, nil
	}
}

// Release returns the connection to its pool, if it came from one. It is idempotent.
func (c *Conn) Release() {
	if c.endWrite() { // the cancel request could still hit the session's next statement
		_ = c.conn.Close(c.write.ctx)
	}
	if pooled, ok := c.DB.(*pgxpool.Conn); ok && c.pool != nil {
		pooled.Release()
	}
}

// Pgx returns the underlying connection, or nil if DB is a wrapper that hides it.
func (c *Conn) Pgx() *pgx.Conn { return c.conn }

// alive reports whether the underlying connection is known and still open.
func (c *Conn) alive() bool { return c.conn != nil && !c.conn.IsClosed() }

// Sent reports whether a call that failed with a client-side error may have reached the server.
//
// If the connection is still open, nothing was sent: pgx would have closed it after a failure in
// mid-request.
func (c *Conn) Sent() bool {
	if c.write != nil && c.write.gate.hasStopped() {
		return false
	}
	return !c.alive()
}

// Retry calls try, and repeats it after a serialization failure, a lost prepared statement, or an
// error from a read-only session.
func (c *Conn) Retry(ctx context.Context, try func() error) error {
	return c.RetryIfReadOnly(ctx, func() error { return pgerr.Retry(try) })
}

// Autocommit runs try, which sends statements outside a transaction, through [Conn.Retry]. If try
// succeeds, it checks the commit with [Conn.CheckReplicated].
func (c *Conn) Autocommit(ctx context.Context, try func() error) error {
	if err := c.Retry(ctx, try); err != nil {
		return err
	}
	return c.CheckReplicated(ctx)
}
