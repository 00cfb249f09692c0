// Package claim raises the marks of resources. It batches concurrent claims, and evicts older
// holders that are in the way. It also looks up the claims that a transaction's snapshot hides.
//
// Terms:
//   - busy: blocked by an older holder's open transaction.
//   - probe: a claim attempt with a minimal lock_timeout. If it is blocked, it fails at once
//     instead of tying up a connection.
package claim

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/claimpool"
	"github.com/fenced-go/fenced/fencedstore/internal/group"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/internal/takeover"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/internal/retry"
)

// Config is the part of the store's options that concerns claims, with the defaults filled in.
type Config struct {
	takeover.Policy
	// Logger returns the logger for warnings.
	Logger func() *slog.Logger
	// Evicted is called after each eviction. The claim releases its connection first.
	Evicted func(ctx context.Context, e Eviction)
}

// Claimer makes the claims of one store. It is safe for concurrent use.
type Claimer struct {
	pool   pool
	config Config
	// needsExplicitTx is set once a claim has found that the session's default isolation level is not
	// read committed.
	needsExplicitTx atomic.Bool

	groups              group.Queue[fencedstore.Fence, groupResult]
	groupsUnavailableAt atomic.Pointer[time.Time] // when claim_many was last found missing or not granted

	limiter limiter

	eviction     atomic.Pointer[evictionState]
	firstCheckMu chan struct{} // a mutex for the first eviction check, as a channel so that waiting can be canceled
}

func newClaimer(pool pool, config Config) *Claimer {
	c := &Claimer{pool: pool, config: config, firstCheckMu: make(chan struct{}, 1)}
	c.groups.MaxSize = maxGroupSize
	c.groups.MaxDelay = maxGroupDelay
	c.groups.MaxAge = c.maxGroupAge
	c.groups.Send = c.sendGroup
	return c
}

// Claim implements [fencedstore.Claimer].
func (c *Claimer) Claim(ctx context.Context, f fencedstore.Fence) error {
	if err := pgerr.Package.CheckCall(ctx, "claim", f); err != nil {
		return err
	}
	t := pendingClaim{Plan: c.config.Plan(ctx, f), fence: f, config: &c.config}
	err := c.claim(ctx, &t)
	txguard.NoteClaim(ctx, pgerr.Package, f)
	if err == nil && t.Evicts() {
		c.checkEviction(ctx)
	}
	return explainRepo(ctx, f, err)
}

// explainRepo adds the cause to the error of a claim that was sent through a Repo. Only a guard
// returns these errors, and only a Repo puts a guard before a claim. A check of the DB's type would
// miss a Repo inside the application's own wrapper.
func explainRepo(ctx context.Context, f fencedstore.Fence, err error) error {
	const advice = "the store sends its claims through a Repo: pass the pool itself to postgres.New"
	switch {
	case errors.Is(err, fencedstore.ErrNotClaimed): // its own text names other causes
		return storekit.AlsoMatch(fmt.Errorf("postgres: %v was not claimed here, because %s", f, advice), err)
	case errors.Is(err, fencedstore.ErrNoFence) && ctx.Err() == nil: // otherwise it may be the cause of ctx
		return fmt.Errorf("postgres: %s: %w", advice, err)
	}
	return err
}

func (c *Claimer) claim(ctx context.Context, t *pendingClaim) error {
	if !c.canGroup() {
		return c.claimAlone(ctx, t)
	}
	// If the pool is exhausted, always join a batch of claims. Batches may open an extra connection
	// outside the pool, which no blocked claim can tie up.
	if !c.pool.Exhausted() {
		if done, ok := c.groups.TryAlone(); ok {
			defer done()
			return c.claimAlone(ctx, t)
		}
	}
	if claimed, err := c.claimInGroup(ctx, t.fence); claimed || err != nil {
		return err
	}
	t.skippedByGroup = true
	return c.claimAlone(ctx, t)
}

// busyPause is the delay before retrying a blocked claim. It prevents a hot loop if lock_timeout is
// short.
const busyPause = 20 * time.Millisecond

// claimAlone claims t's fence without batching it with other claims. While older transactions block
// it, a Locker's claim (one with a lease) is retried until t.GiveUpAt.
func (c *Claimer) claimAlone(ctx context.Context, t *pendingClaim) error {
	for {
		err := c.attempt(ctx, t)
		if !errors.Is(err, pgerr.ErrBusy) || t.Lease == nil || time.Until(t.GiveUpAt) < busyPause {
			return err
		}
		if !retry.Wait(ctx, busyPause) {
			return storekit.WithCause(ctx, err)
		}
	}
}

func (c *Claimer) attempt(ctx context.Context, t *pendingClaim) error {
	f := t.fence
	permit, ok := c.limiter.acquire(ctx, c.pool.Size(), t)
	switch {
	case !ok && t.busyErr != nil:
		return t.busyErr
	case !ok:
		return c.wrapNoConn(ctx, f, ctx.Err())
	}
	// Report an eviction only after the deferred releases below, because the application's hook may
	// need a connection itself.
	defer t.reportEviction(ctx)
	defer permit.release()
	conn, release, err := c.pool.acquire(ctx, claimpool.SingleLane)
	if err != nil {
		return c.wrapNoConn(ctx, f, err)
	}
	defer release()
	wait := probeWait
	if !permit.probe {
		wait = t.nextLockTimeout(c.pool.Exhausted())
	}
	err = c.query(ctx, conn, pgsql.Claim(f, wait), nil)
	if pgerr.HasCode(err, pgerr.CodeLockTimeout) && t.isEvictionDue(permit.probe) {
		if err := checkOwnTransaction(f); err != nil {
			return err
		}
		err = c.takeOver(ctx, conn, t, permit.probe, err)
	}
	if pgerr.HasCode(err, pgerr.CodeLockTimeout) {
		busy := pgerr.Busy{Fence: f, Err: err, EvictErr: t.evictErr}
		_ = c.query(ctx, conn, pgsql.Holders(f.Resource), &busy) // best effort: it only adds details to the error
		t.busyErr = pgerr.New.Busy(busy)
		return t.busyErr
	}
	return pgerr.WrapOutcome(ctx, "claim", f, pgerr.AsFenceError(f, pgerr.AsSetupError(err)), conn.sent())
}

// wrapNoConn wraps an error from waiting for a connection. It adds ErrPoolExhausted if ctx ended
// while all connections were in use.
func (c *Claimer) wrapNoConn(ctx context.Context, f fencedstore.Fence, err error) error {
	if ctx.Err() != nil && c.pool.Exhausted() {
		err = fmt.Errorf("%w: %w", pgerr.ErrPoolExhausted, err)
	}
	return pgerr.Wrap(ctx, "claim", f, err)
}

// query runs st at READ COMMITTED. If result is not nil, it decodes st's JSON value into result.
func (c *Claimer) query(ctx context.Context, conn conn, st pgsql.Statement, result any) error {
	text, err := conn.query(ctx, st, c.needsExplicitTx.Load())
	if pgerr.HasCode(err, pgerr.CodeIsolation) {
		// Autocommit used the session's default isolation level, which is not READ COMMITTED. Use
		// explicit transactions from now on.
		c.needsExplicitTx.Store(true)
		text, err = conn.query(ctx, st, true)
	}
	if result != nil && (err == nil || text != "") {
		err = cmp.Or(err, json.Unmarshal([]byte(text), result))
	}
	return err
}

// pool provides the connections for claims, from pgx or database/sql.
type pool interface {
	claimpool.Usage
	acquire(ctx context.Context, lane claimpool.Lane) (conn conn, release func(), err error)
	// shared reports whether claims from different callers may be batched. Batching is unsafe if
	// the application has wrapped the pool, because the wrapper might choose the database from each
	// caller's context.
	shared() bool
	// hasIdle reports whether acquire is known to find an open connection.
	hasIdle() bool
}

type conn interface {
	// query runs st, commits, and returns st's single value. It uses a READ COMMITTED transaction
	// if explicit is true, and autocommit otherwise. If the session is read-only, it retries on
	// another connection. setup runs before st, and needs an explicit transaction.
	query(ctx context.Context, st pgsql.Statement, explicit bool, setup ...pgsql.Statement) (string, error)
	// sent reports whether a failed query may have reached the server.
	sent() bool
}
