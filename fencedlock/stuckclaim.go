package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/internal/lockerr"
	"github.com/fenced-go/fenced/internal/retry"
)

// claimGrace is how long a store may take to return after the context of its claim has ended.
const claimGrace = time.Second

var errStuckClaim = errors.New("the lock was released")

// watchClaim keeps a hung store from blocking the resources forever. A store's claim may ignore
// ctx, as lib/pq does during a login. If the claim is still running claimGrace after ctx has ended,
// watchClaim releases the call's locks.
//
// Call stop when the stores have returned.
func (a *acquisition) watchClaim(ctx context.Context) (stop func()) {
	cancel := func() {}
	if a.delivery != nil && !a.delivery.ticketExpiry.IsZero() {
		// For DoTicket, releasing the locks would destroy the ticket that a retry of the job needs.
		// So keep the locks for the full ClaimTimeout, even if the caller cancels.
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
