package claim

import (
	"context"
	"fmt"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/claimpool"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// evictionCheckInterval is how soon a migration or a grant is noticed.
const evictionCheckInterval = time.Minute

// evictionState is what the last look at the schema and the rights has found.
type evictionState struct {
	possible bool
	at       time.Time
}

// Evicts reports whether the claims of lock holders are known to end the transactions of paused
// holders. It is false until such a claim has been made.
func (c *Claimer) Evicts() bool {
	state := c.eviction.Load()
	return state != nil && state.possible
}

// checkEviction follows the claim of a lock holder, and keeps Evicts up to date. Only the first
// claims wait for each other's answer.
func (c *Claimer) checkEviction(ctx context.Context) {
	if old := c.eviction.Load(); old != nil {
		if time.Since(old.at) > evictionCheckInterval && c.eviction.CompareAndSwap(old, &evictionState{old.possible, time.Now()}) {
			c.queryCanEvict(ctx)
		}
		return
	}
	select {
	case c.firstCheckMu <- struct{}{}:
		defer func() { <-c.firstCheckMu }()
		if c.eviction.Load() == nil {
			c.queryCanEvict(ctx)
		}
	case <-ctx.Done():
	}
}

// canEvictTimeout bounds the delay of a claim that has already succeeded.
const canEvictTimeout = time.Second

func (c *Claimer) queryCanEvict(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, canEvictTimeout)
	defer cancel()
	possible := c.Evicts()
	if conn, release, err := c.pool.acquire(ctx, claimpool.GroupLane); err == nil {
		defer release()
		if text, err := conn.query(ctx, pgsql.Statement{SQL: pgsql.CanEvict}, false); err == nil {
			possible = text == "true"
		} else if pgerr.HasCode(err, pgerr.CodeNoFunction) {
			possible = false
		}
	}
	c.eviction.Store(&evictionState{possible, time.Now()})
}

// checkOwnTransaction refuses to evict a transaction that is probably waiting for this very claim.
func checkOwnTransaction(f fencedstore.Fence) error {
	if !txguard.OutlivesOlderLock(f) {
		return nil
	}
	return pgerr.Package.Invalid("resource", fmt.Sprintf("%q was locked and released inside a transaction of this process that is still open and"+
		" keeps the guard: hold the lock until the transaction has ended, with DoMany for several resources", f.Resource))
}
