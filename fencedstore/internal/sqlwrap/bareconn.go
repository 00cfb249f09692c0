package sqlwrap

import (
	"context"
	"database/sql/driver"
	"time"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
)

// Conn is the driver's connection, through which a [Dialect] sends its own statements. Nothing
// that it sends is guarded.
type Conn struct {
	sqldriver.Conn
	connector *Connector
	discarded bool
	opened    time.Time
	resets    *resetClock // of the Connector
}

// Discard makes the pool close the connection once its user is done.
func (c *Conn) Discard() { c.discarded = true }

// Connector returns the Connector that has opened c.
func (c *Conn) Connector() *Connector { return c.connector }

// Driver returns the driver's own connection.
func (c *Conn) Driver() driver.Conn { return c.Conn.Conn }

// finishGrace is how long [Conn.Finish] waits for the server after its context has ended.
const finishGrace = 250 * time.Millisecond

// Finish sends a statement that ends a transaction or cleans up after one, even if ctx has ended.
// If the answer is overdue, the driver closes the connection.
func (c *Conn) Finish(ctx context.Context, query string) error {
	return c.RunWithGrace(ctx, finishGrace, query)
}

// TextTx ends a transaction with [Conn.Finish], for a driver whose own Commit and Rollback ignore
// the context and keep no state.
type TextTx struct {
	Ctx  context.Context
	Conn *Conn
	// Traced is the transaction of a wrapper in between, or nil. It is ended afterwards, without effect.
	Traced driver.Tx
}

// Commit implements driver.Tx.
func (t TextTx) Commit() error {
	err := t.Conn.Finish(t.Ctx, "COMMIT")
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

// outerWrapperKey marks the context of a wrapper's own calls. If the handle is wrapped twice, the
// inner wrapper passes them through, and leaves their transaction to the outer one.
type outerWrapperKey struct{}

func withOuterWrapper(ctx context.Context) context.Context {
	return context.WithValue(ctx, outerWrapperKey{}, true)
}

func hasOuterWrapper(ctx context.Context) bool { return ctx.Value(outerWrapperKey{}) != nil }
