package sqlwrap

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/internal/unguarded"
)

// This file keeps calls from hanging. If the server stops answering, some drivers block forever,
// and the blocked caller never releases its lock. We therefore abort a call sqldriver.Grace after
// its context, or its transaction's context, has ended.
//
// The timeout applies to:
//   - calls with a fence, and the library's own calls
//   - the rest of a transaction, once one of those calls begins it or runs in it

func needsLimit(ctx context.Context) bool {
	return fencedstore.RevisionOf(ctx) != fencedstore.Revision{} || unguarded.Marked(ctx)
}

// limitCall keeps a driver call from hanging after ctx or the transaction's context has ended.
//
// Pass the returned context to the driver. Call stop once, when the call has returned and its rows
// are closed.
func (c *guardedConn) limitCall(ctx context.Context) (_ context.Context, stop func()) {
	txCanEnd := c.inLimitedTx() && c.tx.ctx.Done() != nil
	sharesTxLimit := txCanEnd && ctx.Done() == c.tx.ctx.Done()
	switch {
	case sharesTxLimit || !c.isLimited(ctx):
		return ctx, func() {}
	case !txCanEnd || c.IgnoresContext():
		return ctx, c.CloseIfStuck(ctx.Done())
	}
	// The driver watches only the call's context, so the call could hang after the transaction's
	// context has ended. Propagate that cancellation to the call, after a grace period.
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

// preparedContext returns the context for running a prepared statement. It works around a hang in
// lib/pq, which can wait forever for the server when a statement's context is canceled.
func (c *guardedConn) preparedContext(ctx context.Context) context.Context {
	isGuarded := c.tx != nil && c.tx.tracker.Active()
	if isGuarded && c.Package() == sqldriver.LibPQ && ctx.Done() == c.tx.ctx.Done() {
		// The transaction has the same context, so lib/pq still cancels the statement through the
		// transaction. That path does not block.
		return context.WithoutCancel(ctx)
	}
	return ctx
}

// closeLimit returns the Done channel that keeps a later Stmt.Close from hanging, or nil for no
// timeout. Close waits for the server, but has no context of its own.
func (c *guardedConn) closeLimit() <-chan struct{} {
	switch {
	// database/sql closes a transaction's statements after the commit, when the transaction's
	// timeout no longer protects them. Give Close its own timeout, based on the transaction's
	// context.
	case c.inLimitedTx():
		return c.tx.ctx.Done()
	// Give Close a timeout only if the connection was checked out under a lock, or by this library.
	// A timeout closes the connection, which would break a user's sql.Conn that outlives the lock.
	case c.checkout.ctx != nil && needsLimit(c.checkout.ctx):
		return c.checkout.ctx.Done()
	}
	return nil
}
