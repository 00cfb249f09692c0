package claim

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// unflushedWait is how long DoTx's fast path waits if the pool is exhausted or an older holder is
// in the way. After this timeout, DoTx falls back to Claim, which can handle both problems.
const unflushedWait = 100 * time.Millisecond

// PrefersUnflushed reports whether DoTx should try its fast path, which sends the claim together
// with BEGIN. An ordinary Claim is better in two cases:
//   - The pool is exhausted. Claim saves connections by batching concurrent claims.
//   - It is time to check whether this role can evict holders. Only Claim runs that check.
func (c *Claimer) PrefersUnflushed() bool {
	return !c.pool.Exhausted() && !c.isEvictionCheckDue()
}

// Unflushed returns a statement that claims the innermost fences in ctx, or false if one statement
// cannot claim them all. DoTx sends the statement together with BEGIN.
//
// For speed, the claim may skip its disk flush. It reaches the disk when DoTx commits its writes.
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

// UntilExhausted returns the context with which DoTx waits for a connection. The context is
// canceled if the pool is found exhausted, so that DoTx can fall back to Claim's spare connections.
func (c *Claimer) UntilExhausted(ctx context.Context) (wait context.Context, stop func()) {
	wait, cancel := context.WithCancel(ctx)
	// Poll the pool instead of setting a timeout, which would also abort a slow dial.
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
