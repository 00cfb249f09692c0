package claim

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// unflushedWait limits how long DoTx's fast path, [Claimer.Unflushed], waits for an exhausted pool
// or for older transactions. DoTx then falls back to Claim, which can open a spare connection and
// evict older holders.
const unflushedWait = 100 * time.Millisecond

// PrefersUnflushed reports whether DoTx should try its fast path, which sends the claim together
// with BEGIN. An ordinary Claim is better in two cases:
//   - The pool is exhausted. Claim saves connections by batching concurrent claims.
//   - It is time to check whether this role can evict holders. Only Claim runs that check.
func (c *Claimer) PrefersUnflushed() bool {
	return !c.pool.Exhausted() && !c.isEvictionCheckDue()
}

// Unflushed returns the claim statement that DoTx sends in the same round trip as BEGIN. The claim
// may commit without a disk flush, because committing DoTx's writes flushes the claim too.
//
// ctx carries the fences that DoTx has just acquired. Unflushed returns false if one statement
// cannot claim them all.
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

// UntilExhausted returns a context that is canceled once a periodic check finds the pool exhausted.
// DoTx then stops waiting for a connection and falls back to Claim, which can open a spare one. A
// plain timeout would also abort a slow dial.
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
