package fencedlock

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/internal/lockerr"
)

// claimGrace is how long a store may take to return after Options.ClaimTimeout.
const claimGrace = time.Second

var errStuckClaim = fmt.Errorf("%w, so the lock was released: %w", lockerr.ErrLateClaim, context.DeadlineExceeded)

// watchdog frees the locks of a call that hangs in a claim, as on a silent connection of lib/pq.
// The Locker would otherwise renew them for ever.
type watchdog struct {
	acquisition *acquisition
	timer       *time.Timer
}

// watchClaim starts a watchdog. Stop it when the stores have returned.
func (a *acquisition) watchClaim() watchdog {
	timeout := a.locker.opts.ClaimTimeout
	limit := max(timeout, timeout+claimGrace) // the sum may overflow
	return watchdog{a, time.AfterFunc(limit, a.freeStuckLocks)}
}

func (w watchdog) stop() {
	if !w.timer.Stop() {
		w.acquisition.freeStuckLocks() // waits for the timer's call
	}
}

// freeStuckLocks runs beside the claims, so it leaves the members' own state alone.
func (a *acquisition) freeStuckLocks() {
	a.freeOnce.Do(func() {
		for _, m := range a.members {
			k := m.lock
			_ = k.lease.Release(errStuckClaim)
			a.locker.orphans.Release(cleanup.Orphan{Resource: k.fence.Resource, Request: k.lease.ReleaseRequest()})
			a.locker.waiters.Forget(k.lease)
		}
		first := a.members[0].lock
		first.events().log(slog.LevelWarn, "a store has not returned after ClaimTimeout, so the lock is released", first.lease.Grant().FenceID)
	})
}
