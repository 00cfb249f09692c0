package pgxconn

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
)

// Gate tells whether a batch has left an application's wrapper around a pool, or still waits for a
// connection. It is a pgx.QueryRewriter that changes nothing, because pgx calls a rewriter when it has
// a connection and is about to send.
type Gate struct {
	ctx       context.Context //nolint:containedctx // the caller's; pgx has one that outlives it
	isReached atomic.Bool
	isPassed  atomic.Bool
}

// newGate puts a Gate before the first statement of b. The Gate closes when ctx ends.
func newGate(ctx context.Context, b *pgx.Batch) *Gate {
	g := &Gate{ctx: ctx}
	first := b.QueuedQueries[0]
	first.Arguments = slices.Concat([]any{g}, first.Arguments)
	return g
}

// RewriteQuery implements pgx.QueryRewriter.
func (g *Gate) RewriteQuery(_ context.Context, _ *pgx.Conn, sql string, args []any) (string, []any, error) {
	g.isReached.Store(true) // before the check, so that a batch which passes has its grace
	if err := g.ctx.Err(); err != nil {
		return "", nil, err
	}
	g.isPassed.Store(true)
	return sql, args, nil
}

// hasStopped reports whether the batch has not been sent, and never will be. g may be nil.
func (g *Gate) hasStopped() bool { return g != nil && g.ctx.Err() != nil && !g.isPassed.Load() }
