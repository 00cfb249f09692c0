package postgres

import (
	"context"
	"errors"
	"fmt"
)

// ErrPoolExhausted says that a claim's context ended while all connections were in use.
// Nothing was sent. If their users wait for locks, the claim needs a pool of its own.
var ErrPoolExhausted = errors.New("postgres: no free connection for the claim: acquire locks before beginning transactions," +
	" or give claims their own pool (Options.ClaimDB, or another sql.DB for NewSQL)")

// claimPool is where claims get connections, with any client.
type claimPool interface {
	acquire(ctx context.Context) (claimConn, error)
	// shared reports whether every connection serves every caller. A wrapper may choose the
	// database by the context.
	shared() bool
	// size is the most connections, or 0 if that is unknown.
	size() int
	// exhausted reports whether all connections are known to be in use.
	exhausted() bool
	// spareSource returns nil if claims must stay within the pool.
	spareSource() spareSource
}

// claimConn is a connection of a claimPool.
type claimConn interface {
	// query runs st, commits, and returns its one value; if explicit, after BEGIN at read
	// committed. It replaces a session that has become read-only.
	query(ctx context.Context, st statement, explicit bool) (string, error)
	// sent reports whether a failed query may have reached the server.
	sent() bool
	release()
}

// noConnection names the cause of err, with which the wait for a connection ended.
func (c *claimer) noConnection(ctx context.Context, err error) error {
	if ctx.Err() != nil && c.pool.exhausted() {
		return fmt.Errorf("%w: %w", ErrPoolExhausted, err)
	}
	return err
}

// releaseHook is a connection that calls after once it is released.
type releaseHook struct {
	claimConn
	after func()
}

func (h releaseHook) release() {
	defer h.after()
	h.claimConn.release()
}
