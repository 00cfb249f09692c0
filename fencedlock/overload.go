package fencedlock

import (
	"context"
	"log/slog"
	"time"
)

const overloadWarning = "the deadline ended under the lock, after most of it was spent behind other holders: " +
	"set MaxWait low enough to leave time for the work"

// lateStart describes a call that got its lock with less than half of its time left. The queue
// serves the oldest waiter first, so on an overloaded name every holder starts late.
type lateStart struct {
	deadline time.Time
	waited   time.Duration
}

// noteLateStart is called when Redis has granted the locks. The first lock stands for a set.
func (a *acquisition) noteLateStart(ctx context.Context, began time.Duration) {
	if a.heldUp == 0 {
		return
	}
	deadline, ok := ctx.Deadline()
	if !ok {
		return
	}
	total := a.locker.now().Mono - began + time.Until(deadline)
	if a.heldUp > total/2 {
		a.members[0].lock.lateStart.Store(&lateStart{deadline, a.heldUp})
	}
}

// checkOverload warns if the lock started late, and the acquire's deadline has ended the claim or
// the work that ran with ctx.
func (k *Lock) checkOverload(ctx context.Context) {
	late := k.lateStart.Swap(nil)
	if late == nil || time.Until(late.deadline) > 0 {
		return
	}
	deadline, _ := ctx.Deadline()
	if deadline.Equal(late.deadline) && k.locker.overloadWarnings.Allow(k.fence.Resource, k.locker.now().Mono) {
		k.events().log(slog.LevelWarn, overloadWarning, k.fence.ID, slog.Duration("waited", late.waited))
	}
}
