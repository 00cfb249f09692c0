package postgres

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// Eviction says that a claim ended the sessions of an older holder.
type Eviction struct {
	// Fence is the one that was being claimed.
	Fence fencedstore.Fence
	// OlderID is the fence ID of the holder that was evicted.
	OlderID int64
	// PIDs are the server processes that were ended.
	PIDs []int32
}

// LogValue implements [slog.LogValuer]. The fence's holder is left out.
func (e Eviction) LogValue() slog.Value {
	return slog.GroupValue(slog.Any("fence", e.Fence), slog.Int64("older_id", e.OlderID), slog.Any("pids", e.PIDs))
}

// exitWait is how long a takeover waits for the evicted sessions to roll back.
const exitWait = time.Second

// takeover decides how long one claim waits for older transactions, and when it ends them.
type takeover struct {
	fence fencedstore.Fence
	lease fencedstore.Lease // nil for a claim without one, which neither evicts nor retries
	opts  Options

	skipped bool       // by a group, so the resource is probably busy
	probing bool       // the current attempt has no wait slot
	busy    *BusyError // of the last attempt

	began    time.Time
	giveUpAt time.Time     // zero for never
	evictAt  time.Time     // zero if it does not evict
	minAge   time.Duration // of the older claim, if evictAt is ahead of Options.EvictAfter
	evictErr error
	eviction Eviction // not yet reported, if it has PIDs
}

func newTakeover(ctx context.Context, f fencedstore.Fence, opts Options) takeover {
	t, now := takeover{fence: f, lease: fencedstore.LeaseOf(ctx, f), opts: opts}, time.Now()
	t.began = now
	if deadline, ok := ctx.Deadline(); ok {
		t.giveUpAt = deadline.Add(-min(deadline.Sub(now)/8, time.Second)) // for the server's answer to arrive
	} else if t.lease != nil {
		t.giveUpAt = now.Add(opts.LockTimeout)
		if !opts.DisableEviction {
			t.giveUpAt = t.giveUpAt.Add(opts.EvictAfter).Add(exitWait)
		}
	}
	if t.lease == nil || opts.DisableEviction {
		return t
	}
	t.evictAt = now.Add(opts.EvictAfter)
	// Callers whose deadlines are shorter than the grace period must get through, too.
	budget := t.giveUpAt.Sub(now)
	if latest := budget - min(budget/2, exitWait); latest < opts.EvictAfter {
		t.evictAt, t.minAge = now.Add(latest), opts.EvictAfter
	}
	return t
}

// evicts is false once the lease is over or in doubt: only the lock's holder may evict.
func (t *takeover) evicts() bool { return !t.evictAt.IsZero() && t.lease.Remaining() > 0 }

// due reports whether it is time to evict, allowing for a lock_timeout that was rounded down.
// A probe does not repeat an eviction that was refused.
func (t *takeover) due() bool {
	return t.evicts() && time.Until(t.evictAt) < time.Millisecond && (!t.probing || t.evictErr == nil)
}

// wait is the lock_timeout of the next claim. lastConn says that other claims have no connection
// meanwhile. A claim that will evict need not keep its place in the queue, and takes turns.
func (t *takeover) wait(lastConn bool) time.Duration {
	if t.probing {
		return time.Millisecond
	}
	wait := t.opts.LockTimeout
	if !t.giveUpAt.IsZero() {
		wait = sooner(wait, time.Until(t.giveUpAt))
	}
	if t.evicts() && t.evictErr == nil {
		wait = sooner(wait, time.Until(t.evictAt))
		if lastConn {
			wait = min(wait, busyPause)
		}
	}
	return wait
}

// takeOver evicts and claims. If the resource stays busy, it returns busy, the claim's error.
func (c *claimer) takeOver(ctx context.Context, conn claimConn, t *takeover, busy error) error {
	var result struct {
		Claimed         bool
		Older           int64
		Evicted, Denied []int32
	}
	wait := exitWait
	if t.probing {
		wait = probeExitWait
	}
	args := append(guardArgs(t.fence, sooner(wait, time.Until(t.giveUpAt))), milliseconds(t.minAge))
	err := c.query(ctx, conn, statement{takeOverSQL, args}, &result)
	t.eviction = Eviction{Fence: t.fence, OlderID: result.Older, PIDs: result.Evicted}
	switch {
	case hasCode(err, codeNoFunction):
		t.cannotEvict(ctx, &SchemaError{Want: takeoverVersion})
	case hasCode(err, codePrivilege):
		t.cannotEvict(ctx, unready(err))
	case err != nil || result.Claimed:
		return err
	case len(result.Denied) > 0:
		t.cannotEvict(ctx, fmt.Errorf("%w to end the server processes %v: see Store.CheckEviction", ErrRights, result.Denied))
	}
	return busy
}

func (t *takeover) cannotEvict(ctx context.Context, err error) {
	if t.evictErr == nil {
		t.opts.logger().WarnContext(ctx, "postgres: cannot evict an older holder", slog.Any("fence", t.fence), slog.Any("err", err))
	}
	t.evictErr = err
}

func (t *takeover) report(ctx context.Context) {
	e := t.eviction
	if t.eviction = (Eviction{}); len(e.PIDs) == 0 {
		return
	}
	t.opts.logger().WarnContext(ctx, "postgres: evicted an older holder", slog.Any("fence", e.Fence), slog.Int64("older", e.OlderID), slog.Any("pids", e.PIDs))
	fencedstore.ReportEviction(ctx, e.Fence, len(e.PIDs))
	if hooks := t.opts.Hooks; hooks != nil && hooks.Evicted != nil {
		hooks.Evicted(ctx, e)
	}
}
