package postgres

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/group"
)

// Claim implements [fencedstore.Claimer]: it makes f the newest fence of its
// resource in a committed transaction. When it returns nil, every
// transaction guarded by an older fence has ended, committed or not, and none
// can begin. Claim before the first read.
//
// If ctx carries the lease of f, as it does in a Locker's claim, such transactions are ended
// after Options.EvictAfter, and the claim is retried until the deadline of ctx. Otherwise it
// waits for at most Options.LockTimeout. If they are still there, it fails with a
// *[BusyError]. Other errors are a *[fencedstore.StaleError], a
// *[fencedstore.FenceReusedError], an ErrInvalidFence, an [ErrSchema], an [ErrRights], an
// [ErrReadOnly], an [ErrPoolExhausted], or an ErrUnknownOutcome when the answer did not
// arrive. Repeating a claim is safe, and waits for no transaction.
//
// A claim takes one round trip, or three where default_transaction_isolation is not read
// committed. Concurrent claims on a *pgxpool.Pool share theirs; its hooks and tracers then see
// the context values of one of them.
//
// The claim is durable as the server understands synchronous_commit = on, even
// where the session has it off. A transaction that the same caller has left open
// under an older fence is in the way like any other.
func (s *Store) Claim(ctx context.Context, f fencedstore.Fence) error { return s.claimer.claim(ctx, f) }

// claimer makes the claims of a Store or an SQLStore.
type claimer struct {
	pool claimPool
	opts Options
	// explicit is set once a claim was told that the session's default
	// isolation level is not read committed.
	explicit atomic.Bool

	groups        group.Queue[fencedstore.Fence, groupResult]
	groupsMissing atomic.Pointer[time.Time] // when claim_many was last found missing or not granted

	limit atomic.Pointer[waitLimit]
}

func newClaimer(pool claimPool, opts Options) *claimer {
	c := &claimer{pool: pool, opts: opts}
	c.groups.MaxSize, c.groups.MaxDelay, c.groups.Send = maxGroupSize, maxGroupDelay, c.sendGroup
	return c
}

func (c *claimer) claim(ctx context.Context, f fencedstore.Fence) error {
	if err := begun(ctx, "claim", f); err != nil {
		return err
	}
	t := newTakeover(ctx, f, c.opts)
	if !c.canGroup() {
		return c.claimAlone(ctx, &t)
	}
	// On an exhausted pool, join a group: no busy claim can occupy its spare connection.
	if !c.pool.exhausted() {
		if done, ok := c.groups.TryAlone(); ok {
			defer done()
			return c.claimAlone(ctx, &t)
		}
	}
	if claimed, err := c.claimInGroup(ctx, f); claimed || err != nil {
		return err
	}
	t.skipped = true
	return c.claimAlone(ctx, &t)
}

// busyPause separates the attempts of a busy claim, so that a short lock_timeout cannot make it spin.
const busyPause = 20 * time.Millisecond

// claimAlone waits for older transactions, and gives the server's verdict.
func (c *claimer) claimAlone(ctx context.Context, t *takeover) error {
	for {
		err := c.attempt(ctx, t)
		if !errors.Is(err, ErrBusy) || t.lease == nil || time.Until(t.giveUpAt) < busyPause {
			return err
		}
		select {
		case <-time.After(busyPause):
		case <-ctx.Done():
			return withCause(ctx, err)
		}
	}
}

func (c *claimer) attempt(ctx context.Context, t *takeover) error {
	f := t.fence
	releaseSlot := c.acquireSlot(ctx, t)
	switch {
	case releaseSlot != nil:
	case t.busy != nil:
		return t.busy
	default:
		return failed(ctx, "claim", f, c.noConnection(ctx, ctx.Err()))
	}
	defer t.report(ctx) // hooks may need the connection and the slot
	defer releaseSlot()
	conn, err := acquireOrSpare(ctx, c.pool, singleLane)
	if err != nil {
		return failed(ctx, "claim", f, c.noConnection(ctx, err))
	}
	defer conn.release()
	err = c.query(ctx, conn, statement{claimSQL, guardArgs(f, t.wait(c.pool.exhausted()))}, nil)
	if hasCode(err, codeLockTimeout) && t.due() {
		err = c.takeOver(ctx, conn, t, err)
	}
	if hasCode(err, codeLockTimeout) {
		busy := &BusyError{Fence: f, Err: err, EvictErr: t.evictErr}
		// only informative, so errors are ignored
		_ = c.query(ctx, conn, statement{holdersSQL, []any{encodeResource(f.Resource)}}, busy)
		t.busy = busy
		return busy
	}
	return outcome(ctx, "claim", f, refused(f, unready(err)), conn.sent())
}

// query runs st at read committed, as one statement where the session's default allows it.
// Unless result is nil, st returns one value in JSON.
func (c *claimer) query(ctx context.Context, conn claimConn, st statement, result any) error {
	text, err := conn.query(ctx, st, c.explicit.Load())
	if hasCode(err, codeIsolation) {
		c.explicit.Store(true)
		text, err = conn.query(ctx, st, true)
	}
	if result != nil && (err == nil || text != "") {
		err = cmp.Or(err, json.Unmarshal([]byte(text), result))
	}
	return err
}
