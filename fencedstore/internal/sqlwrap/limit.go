package sqlwrap

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/internal/unguarded"
)

// Time limits: if the server stops answering, some drivers block forever, and the blocked caller
// keeps its lock. So the wrapper ends a call at most sqldriver.Grace after the call's context, or
// its transaction's context, has ended.
//
// The limit applies to calls with a fence and to the library's own calls. If such a call begins a
// transaction or runs a statement in it, the limit applies to the rest of that transaction.

func needsLimit(ctx context.Context) bool {
	return fencedstore.RevisionOf(ctx) != fencedstore.Revision{} || unguarded.Marked(ctx)
}

// limitCall starts the time limit for one call, if the call needs it, and returns the context to
// pass to the driver. Call stop once, when the call and its rows have ended.
func (c *guardedConn) limitCall(ctx context.Context) (_ context.Context, stop func()) {
	txCanEnd := c.inLimitedTx() && c.tx.ctx.Done() != nil
	sharesTxLimit := txCanEnd && ctx.Done() == c.tx.ctx.Done()
	switch {
	case sharesTxLimit || !c.isLimited(ctx):
		return ctx, func() {}
	case !txCanEnd || c.IgnoresContext():
		return ctx, c.CloseIfStuck(ctx.Done())
	}
	// The driver watches only the call's context, so cancel that context after the transaction's
	// context has ended.
	return sqldriver.CancelAfter(ctx, c.tx.ctx, sqldriver.Grace)
}

// limitStatement starts a statement's time limit, like limitCall. If the statement is the first in
// an explicit transaction to need a limit, it also starts the transaction's time limit.
func (c *guardedConn) limitStatement(ctx context.Context) (_ context.Context, stop func()) {
	isExplicit := c.tx != nil && !c.tx.opts.Implicit
	if isExplicit && !c.inLimitedTx() && needsLimit(ctx) {
		c.tx.stopLimit = c.CloseIfStuck(c.tx.ctx.Done())
	}
	return c.limitCall(ctx)
}

func (c *guardedConn) inLimitedTx() bool { return c.tx != nil && c.tx.stopLimit != nil }

func (c *guardedConn) isLimited(ctx context.Context) bool { return c.inLimitedTx() || needsLimit(ctx) }

// endLimit stops the transaction's CloseIfStuck watchdog, if any. It must be called when the
// transaction ends.
func (t *guardedTx) endLimit() {
	if t.stopLimit != nil {
		t.stopLimit()
		t.stopLimit = nil
	}
}

// preparedContext returns the context with which to run a prepared statement.
//
// When its context ends, a lib/pq prepared statement sends a cancel request and waits for the
// answer, forever if the server hangs. So if ctx ends together with a guarded transaction's
// context, preparedContext strips the cancellation. lib/pq still cancels the statement through the
// transaction's context, without blocking the caller.
func (c *guardedConn) preparedContext(ctx context.Context) context.Context {
	isGuarded := c.tx != nil && c.tx.tracker.Active()
	if isGuarded && c.Package() == sqldriver.LibPQ && ctx.Done() == c.tx.ctx.Done() {
		return context.WithoutCancel(ctx)
	}
	return ctx
}

// closeLimit returns the Done channel that will bound the Close of a statement being prepared, or
// nil for no bound. Stmt.Close waits for the server, but has no context of its own.
func (c *guardedConn) closeLimit() <-chan struct{} {
	switch {
	// Close needs its own bound even for a statement of a transaction: database/sql closes such
	// statements after the commit, when the transaction's time limit no longer applies.
	case c.inLimitedTx():
		return c.tx.ctx.Done()
	// Only a connection that was taken under the lock gets a bound. Any other connection may
	// outlive the lock, and must not be closed when the lock's context ends.
	case c.checkout.ctx != nil && needsLimit(c.checkout.ctx):
		return c.checkout.ctx.Done()
	}
	return nil
}
