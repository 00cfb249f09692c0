package fencedlock

import (
	"context"
	"log/slog"
	"time"
)

const overloadWarning = "the deadline ended under the lock, after most of it was spent behind other holders: " +
	"set MaxWait low enough to leave time for the work"

// lateStart describes a call that spent over half of its timeout waiting for the lock. If the call
// goes on to miss its deadline, we log overloadWarning.
type lateStart struct {
	busy     *Lock // the lock that the call waited for longest
	deadline time.Time
	waited   time.Duration
}

// waitStats records how long a call was blocked by other holders.
type waitStats struct {
	total   time.Duration
	longest time.Duration
	busiest int // index of the resource with the longest wait
}

func (s *waitStats) add(m *member, waited time.Duration) {
	s.total += waited
	if waited > s.longest {
		s.longest = waited
		s.busiest = m.index
	}
}

// noteLateStart records whether waiting for the locks took over half of the time until the deadline
// of ctx. It stores the result on the first lock, for checkOverload.
func (a *acquisition) noteLateStart(ctx context.Context, began time.Duration) {
	if a.waits.total == 0 {
		return
	}
	deadline, ok := ctx.Deadline()
	if !ok {
		return
	}
	total := a.locker.now().Mono - began + time.Until(deadline)
	if a.waits.total > total/2 {
		late := &lateStart{busy: a.members[a.waits.busiest].lock, deadline: deadline, waited: a.waits.total}
		a.members[0].lock.lateStart.Store(late)
	}
}

// checkOverload warns if a call spent most of its time waiting for the lock, and then hit its
// deadline during the claim or the work. ctx is the context of that claim or work.
func (k *Lock) checkOverload(ctx context.Context) {
	late := k.lateStart.Swap(nil)
	if late == nil || time.Until(late.deadline) > 0 {
		return
	}
	deadline, _ := ctx.Deadline()
	if deadline.Equal(late.deadline) && k.locker.overloadWarnings.Allow(late.busy.fence.Resource, k.locker.now().Mono) {
		late.busy.events().warnOfMistake(overloadWarning, late.busy.fence.ID, slog.Duration("waited", late.waited))
	}
}
