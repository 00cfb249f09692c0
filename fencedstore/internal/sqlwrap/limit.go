package sqlwrap

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/internal/unguarded"
)

// A limited call ends at most sqldriver.Grace after its context, or after that of its transaction.
// Otherwise a silent connection would keep its caller, and with it the caller's lock. Calls with a
// fence are limited, and so are the library's own. A transaction is limited from its first such statement.

func needsLimit(ctx context.Context) bool {
	return fencedstore.RevisionOf(ctx) != fencedstore.Revision{} || unguarded.Marked(ctx)
}

// limitCall begins a call. It returns the context for the driver. Call stop once, when the call and its
// rows have ended.
func (c *guardedConn) limitCall(ctx context.Context) (_ context.Context, stop func()) {
	txCanEnd := c.inLimitedTx() && c.tx.ctx.Done() != nil
	sharesTxLimit := txCanEnd && ctx.Done() == c.tx.ctx.Done()
	switch {
	case sharesTxLimit || !c.isLimited(ctx):
		return ctx, func() {}
	case !txCanEnd || c.IgnoresContext():
		return ctx, c.CloseIfStuck(ctx.Done())
	}
	return sqldriver.CancelAfter(ctx, c.tx.ctx, sqldriver.Grace) // the driver knows only the call's context
}

// limitStatement is limit for a call whose fences join the open transaction.
func (c *guardedConn) limitStatement(ctx context.Context) (_ context.Context, stop func()) {
	isExplicit := c.tx != nil && !c.tx.opts.Implicit
	if isExplicit && !c.inLimitedTx() && needsLimit(ctx) {
		c.tx.stopLimit = c.CloseIfStuck(c.tx.ctx.Done())
	}
	return c.limitCall(ctx)
}

func (c *guardedConn) inLimitedTx() bool { return c.tx != nil && c.tx.stopLimit != nil }

func (c *guardedConn) isLimited(ctx context.Context) bool { return c.inLimitedTx() || needsLimit(ctx) }

// endLimit must be called when a transaction has ended.
func (t *guardedTx) endLimit() {
	if t.stopLimit != nil {
		t.stopLimit()
		t.stopLimit = nil
	}
}

// preparedContext returns the context for the driver's prepared statement. Such a statement of lib/pq
// waits for its cancel request, which a silent server never answers. The request that lib/pq sends
// for the transaction's context has the same effect, and holds nobody up.
func (c *guardedConn) preparedContext(ctx context.Context) context.Context {
	isGuarded := c.tx != nil && c.tx.tracker.Active()
	if isGuarded && c.Package() == sqldriver.LibPQ && ctx.Done() == c.tx.ctx.Done() {
		return context.WithoutCancel(ctx)
	}
	return ctx
}

// closeLimit returns the channel that limits the Close of a statement that is prepared now, or
// nil. Close has no context, but waits for an answer.
func (c *guardedConn) closeLimit() <-chan struct{} {
	switch {
	case c.inLimitedTx(): // database/sql closes the statement after the commit
		return c.tx.ctx.Done()
	case c.checkout.ctx != nil && needsLimit(c.checkout.ctx): // otherwise the session may outlive the lock
		return c.checkout.ctx.Done()
	}
	return nil
}
