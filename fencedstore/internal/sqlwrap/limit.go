package sqlwrap

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/internal/unguarded"
)

// This file implements timeouts. If the server stops answering, some drivers block forever, and the
// blocked caller keeps its lock. So once the context of a call or its transaction has ended, the
// wrapper waits at most sqldriver.Grace longer.
//
// Only fenced calls and the library's own calls need this timeout. After one such call in a
// transaction, the timeout covers all the rest of the transaction.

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

// limitStatement keeps a fenced or internal statement from hanging after ctx has ended. Inside an
// explicit transaction, it extends that protection to the rest of the transaction.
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

// preparedContext works around a hang in lib/pq. Canceling a prepared statement blocks the caller
// until the server answers, possibly forever. Canceling a transaction does not block, and stops the
// statement too. So if ctx ends together with a guarded transaction's context, preparedContext
// strips the cancellation from ctx.
func (c *guardedConn) preparedContext(ctx context.Context) context.Context {
	isGuarded := c.tx != nil && c.tx.tracker.Active()
	if isGuarded && c.Package() == sqldriver.LibPQ && ctx.Done() == c.tx.ctx.Done() {
		return context.WithoutCancel(ctx)
	}
	return ctx
}

// closeLimit picks a context to time out a later Stmt.Close, which waits for the server but takes
// no context. It returns that context's Done channel, or nil for no timeout.
func (c *guardedConn) closeLimit() <-chan struct{} {
	switch {
	// database/sql closes a transaction's statements after the commit, when the transaction's
	// watchdog has already stopped. So Close must watch the same context itself.
	case c.inLimitedTx():
		return c.tx.ctx.Done()
	// Use the context that took the connection from the pool, not that of Prepare. A connection
	// taken without a fence may still be in use after the holder's context has ended.
	case c.checkout.ctx != nil && needsLimit(c.checkout.ctx):
		return c.checkout.ctx.Done()
	}
	return nil
}
