package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
	"github.com/fenced-go/fenced/internal/lockerr"
)

// claimGrace is how long a store may take to return after the context of its claim has ended.
const claimGrace = time.Second

var errStuckClaim = errors.New("the lock was released")

// watchClaim releases the call's locks if a store's claim still hangs after ctx has ended. For
// example, lib/pq ignores ctx during a login. The Locker would otherwise renew the locks forever.
// Call stop when the stores have returned.
func (a *acquisition) watchClaim(ctx context.Context) (stop func()) {
	cancel := func() {}
	if a.delivery != nil && !a.delivery.ticketExpiry.IsZero() {
		// A canceled DoTicket must be able to retry with the same ticket, which is impossible once
		// its locks are released. So ignore ctx, and give a hanging claim the full ClaimTimeout.
		ctx, cancel = context.WithTimeoutCause(context.Background(), a.locker.opts.ClaimTimeout, lockerr.ErrLateClaim)
	}
	// The channel is unbuffered, so that the function returned below blocks until a running
	// freeStuckLocks has finished.
	returned := make(chan struct{})
	stopWatching := context.AfterFunc(ctx, func() {
		if retry.Sleep(claimGrace, returned, nil) {
			a.freeStuckLocks(contextError(ctx))
			<-returned
		}
	})
	return func() {
		if !stopWatching() {
			returned <- struct{}{}
		}
		cancel()
	}
}

// freeStuckLocks releases the locks while a claim is still running on another goroutine. To avoid a
// data race, it does not modify the members.
func (a *acquisition) freeStuckLocks(cause error) {
	a.freeOnce.Do(func() {
		err := fmt.Errorf("%w, so %w", cause, errStuckClaim)
		for _, m := range a.members {
			k := m.lock
			_ = k.lease.Release(err)
			a.locker.orphans.Release(cleanup.Orphan{Resource: k.fence.Resource, Request: k.lease.ReleaseRequest()})
			a.locker.waiters.Forget(k.lease)
		}
		first := a.members[0].lock
		first.events().log(slog.LevelWarn, "a store has not returned after ClaimTimeout or the end of its context, so the lock is released", first.lease.Grant().FenceID)
	})
}
