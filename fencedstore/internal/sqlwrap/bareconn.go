package sqlwrap

import (
	"context"
	"database/sql/driver"
	"time"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/internal/outlive"
)

// Conn is the driver's connection, through which a [Dialect] sends its own statements. Nothing
// that it sends is guarded.
type Conn struct {
	sqldriver.Conn
	connector *Connector
	discarded bool
	opened    time.Time
	resets    *resetClock // shared by all connections of the Connector
}

// Discard makes the pool close the connection once its user is done.
func (c *Conn) Discard() { c.discarded = true }

// Connector returns the Connector that has opened c.
func (c *Conn) Connector() *Connector { return c.connector }

// Driver returns the driver's own connection.
func (c *Conn) Driver() driver.Conn { return c.Conn.Conn }

// finishGrace is how long [Conn.Finish] waits for the server after its context has ended.
const finishGrace = 250 * time.Millisecond

// Finish sends a ROLLBACK or cleanup statement, even if ctx has ended. Once ctx has ended, the
// server has 250 ms to answer before the driver closes the connection.
func (c *Conn) Finish(ctx context.Context, query string) error {
	return c.RunWithGrace(ctx, finishGrace, query)
}

// TextTx is a driver.Tx for drivers whose Commit and Rollback ignore the context. It sends COMMIT
// and ROLLBACK as SQL strings instead, which can time out.
//
// TextTx bypasses the driver's Tx, so it suits only drivers that keep no transaction state.
type TextTx struct {
	Ctx  context.Context
	Conn *Conn
	// Traced is the Tx of a tracing driver, or nil. The tracer sees the transaction finish only if
	// we also call Commit or Rollback on Traced. That call sends a second COMMIT or ROLLBACK, which
	// is a no-op on the server.
	Traced driver.Tx
}

// Commit implements driver.Tx.
func (t TextTx) Commit() error {
	err := t.Conn.RunWithGrace(t.Ctx, outlive.WriteGrace, "COMMIT")
	switch {
	case t.Traced == nil:
	case err == nil:
		_ = t.Traced.Commit()
	default:
		_ = t.Traced.Rollback()
	}
	return err
}

// Rollback implements driver.Tx.
func (t TextTx) Rollback() error {
	if t.Traced != nil {
		defer func() { _ = t.Traced.Rollback() }()
	}
	return t.Conn.Finish(t.Ctx, "ROLLBACK")
}

// outerWrapperKey marks the context of calls that a wrapper makes itself, such as its BEGIN. If a
// DB is wrapped twice, the inner wrapper sees the key, and leaves the guarding to the outer
// wrapper.
type outerWrapperKey struct{}

func withOuterWrapper(ctx context.Context) context.Context {
	return context.WithValue(ctx, outerWrapperKey{}, true)
}

func hasOuterWrapper(ctx context.Context) bool { return ctx.Value(outerWrapperKey{}) != nil }
