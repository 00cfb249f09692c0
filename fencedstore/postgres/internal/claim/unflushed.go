package claim

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// unflushedWait is how long DoTx waits for a connection, and for older transactions, before it
// turns to Claim. Only Claim has a spare connection, and evicts.
const unflushedWait = 100 * time.Millisecond

// PrefersUnflushed reports whether DoTx should try Unflushed before Claim. On an exhausted pool,
// grouped claims are cheaper. And only Claim keeps Evicts up to date.
func (c *Claimer) PrefersUnflushed() bool {
	return !c.pool.Exhausted() && !c.isEvictionCheckDue()
}

// Unflushed returns the statement with which DoTx claims the inner fences of ctx, or false if one
// statement cannot claim them.
func (c *Claimer) Unflushed(ctx context.Context) (pgsql.Statement, bool) {
	inner, _ := fencedstore.Tenures(ctx)
	if len(inner) == 1 {
		return pgsql.ClaimUnflushed(inner[0].Fence, min(unflushedWait, c.config.LockTimeout)), true
	}
	if len(inner) > maxGroupSize || !c.canGroup() {
		return pgsql.Statement{}, false
	}
	fs := make([]fencedstore.Fence, len(inner))
	for i, t := range inner {
		fs[i] = t.Fence
	}
	return pgsql.ClaimManyUnflushed(fs), true
}

func (c *Claimer) isEvictionCheckDue() bool {
	state := c.eviction.Load()
	return !c.config.DisableEviction && (state == nil || time.Since(state.at) > evictionCheckInterval)
}

// UntilExhausted returns the context for DoTx's wait for a connection. It does not end while the
// pool has room, which would abort the opening of a connection.
func (c *Claimer) UntilExhausted(ctx context.Context) (wait context.Context, stop func()) {
	wait, cancel := context.WithCancel(ctx)
	var check func()
	check = func() {
		if c.pool.Exhausted() {
			cancel()
		} else if wait.Err() == nil {
			time.AfterFunc(unflushedWait, check)
		}
	}
	timer := time.AfterFunc(unflushedWait, check)
	return wait, func() {
		timer.Stop()
		cancel()
	}
}
