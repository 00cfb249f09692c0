package claim

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// Eviction says that a claim ended the sessions of an older holder.
type Eviction struct {
	Fence   fencedstore.Fence
	OlderID int64
	PIDs    []int32
}

// exitWait is how long a takeover waits for the evicted sessions to roll back.
const exitWait = time.Second

// takeover decides how long one claim waits for older transactions, and when it ends them.
type takeover struct {
	fence  fencedstore.Fence
	lease  fencedstore.Lease // a claim without a lease neither evicts nor retries
	config *Config

	skipped bool  // by a group, so the resource is probably busy
	busy    error // of the last attempt

	began    time.Time
	giveUpAt time.Time     // zero for never
	evictAt  time.Time     // zero if it does not evict
	minAge   time.Duration // of the older claim, if evictAt is ahead of Config.EvictAfter
	evictErr error
	eviction Eviction // not yet reported, if it has PIDs
}

func newTakeover(ctx context.Context, f fencedstore.Fence, config *Config) takeover {
	t, now := takeover{fence: f, lease: fencedstore.LeaseOf(ctx, f), config: config}, time.Now()
	t.began = now
	if deadline, ok := ctx.Deadline(); ok {
		t.giveUpAt = deadline.Add(-min(deadline.Sub(now)/8, time.Second)) // for the server's answer to arrive
	} else if t.lease != nil {
		t.giveUpAt = now.Add(config.LockTimeout)
		if !config.DisableEviction {
			t.giveUpAt = t.giveUpAt.Add(config.EvictAfter).Add(exitWait)
		}
	}
	if t.lease == nil || config.DisableEviction {
		return t
	}
	t.evictAt = now.Add(config.EvictAfter)
	// Callers whose deadlines are shorter than the grace period must get through, too.
	budget := t.giveUpAt.Sub(now)
	if latest := budget - min(budget/2, exitWait); latest < config.EvictAfter {
		t.evictAt, t.minAge = now.Add(latest), config.EvictAfter
	}
	return t
}

// evicts is false once the lease is over or in doubt: only the lock's holder may evict.
func (t *takeover) evicts() bool { return !t.evictAt.IsZero() && t.lease.Remaining() > 0 }

// due reports whether it is time to evict, allowing for a lock_timeout that was rounded down.
// A probe does not repeat an eviction that was refused.
func (t *takeover) due(probe bool) bool {
	return t.evicts() && time.Until(t.evictAt) < time.Millisecond && (!probe || t.evictErr == nil)
}

// wait is the lock_timeout of the next claim. lastConn says that other claims have no connection
// meanwhile. A claim that will evict need not keep its place in the queue, and takes turns.
func (t *takeover) wait(lastConn bool) time.Duration {
	wait := t.config.LockTimeout
	if !t.giveUpAt.IsZero() {
		wait = pgsql.Shorten(wait, time.Until(t.giveUpAt))
	}
	if t.evicts() && t.evictErr == nil {
		wait = pgsql.Shorten(wait, time.Until(t.evictAt))
		if lastConn {
			wait = min(wait, busyPause)
		}
	}
	return wait
}

// takeOver evicts and claims. If the resource stays busy, it returns busy, the claim's error.
func (c *Claimer) takeOver(ctx context.Context, conn conn, t *takeover, probe bool, busy error) error {
	var result struct {
		Claimed         bool
		Older           int64
		Evicted, Denied []int32
	}
	wait := exitWait
	if probe {
		wait = probeExitWait
	}
	wait = pgsql.Shorten(wait, time.Until(t.giveUpAt))
	err := c.query(ctx, conn, pgsql.TakeOver(t.fence, wait, t.minAge), &result)
	t.eviction = Eviction{Fence: t.fence, OlderID: result.Older, PIDs: result.Evicted}
	switch {
	case pgerr.HasCode(err, pgerr.CodeNoFunction):
		t.warnCannotEvict(ctx, pgerr.New.Schema(0, pgerr.TakeoverSchema))
	case pgerr.HasCode(err, pgerr.CodePrivilege):
		t.warnCannotEvict(ctx, pgerr.AsSetupError(err))
	case err != nil || result.Claimed:
		return err
	case len(result.Denied) > 0:
		t.warnCannotEvict(ctx, fmt.Errorf("%w to end the server processes %v: see Store.CheckEviction", pgerr.ErrRights, result.Denied))
	}
	return busy
}

func (t *takeover) warnCannotEvict(ctx context.Context, err error) {
	if t.evictErr == nil {
		t.config.Logger().WarnContext(ctx, "postgres: cannot evict an older holder", slog.Any("fence", t.fence), slog.Any("err", err))
	}
	t.evictErr = err
}

func (t *takeover) report(ctx context.Context) {
	e := t.eviction
	if t.eviction = (Eviction{}); len(e.PIDs) == 0 {
		return
	}
	t.config.Logger().WarnContext(ctx, "postgres: evicted an older holder", slog.Any("fence", e.Fence), slog.Int64("older", e.OlderID), slog.Any("pids", e.PIDs))
	fencedstore.ReportEviction(ctx, e.Fence, len(e.PIDs))
	t.config.Evicted(ctx, e)
}
