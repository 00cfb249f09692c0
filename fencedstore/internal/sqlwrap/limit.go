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
// Only fenced calls and the library's own calls need this timeout. If such a call begins a
// transaction or runs a statement in it, the timeout covers the rest of the transaction.

func needsLimit(ctx context.Context) bool {
	return fencedstore.RevisionOf(ctx) != fencedstore.Revision{} || unguarded.Marked(ctx)
}

// limitCall keeps a fenced or internal call from hanging after its context, or its transaction's
// context, has ended. It returns the context to pass to the driver. Call stop once, when the call
// has returned and its rows are closed.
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

// preparedContext returns the context for running a prepared statement, and avoids a hang in
// lib/pq. When a statement's context is canceled, lib/pq waits for the server, possibly forever.
//
// So if a statement shares a guarded transaction's context, we strip the statement's cancellation.
// lib/pq still cancels the statement through the transaction, which does not block.
func (c *guardedConn) preparedContext(ctx context.Context) context.Context {
	isGuarded := c.tx != nil && c.tx.tracker.Active()
	if isGuarded && c.Package() == sqldriver.LibPQ && ctx.Done() == c.tx.ctx.Done() {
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
	// A timeout closes the connection, so set one only if a fenced or internal call took the
	// connection from the pool. Any other connection may still be in use after the lock has ended.
	case c.checkout.ctx != nil && needsLimit(c.checkout.ctx):
		return c.checkout.ctx.Done()
	}
	return nil
}
