package fencedlock

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
)

// lateStart describes a call that had to wait for its lock.
type lateStart struct {
	busy          *Lock           // the lock that the call waited for longest
	done          <-chan struct{} // identifies the call's context
	limit         *waitqueue.Limit
	began, waited time.Duration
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

// setLimit sets the end of the call's wait, which begins now with a holder of resource.
func (a *acquisition) setLimit(ctx context.Context, resource string) {
	a.limit = waitqueue.LimitIn(a.maxWait)
	deadline, hasDeadline := ctx.Deadline()
	if hasDeadline && a.mode == waitForLock && a.delivery == nil {
		a.limit = a.limit.WithDeadline(deadline, &a.locker.margins, resource)
	}
}

// sitOut delays err, the ErrHeld of a call that was late, until MaxWait or the context has ended.
// Otherwise the caller would meet an ErrHeld with neither cause, and might retry with even less time.
func (a *acquisition) sitOut(ctx context.Context, failed *member, err error) error {
	if stopped := a.locker.sleep(ctx, a.limit.Unused()); stopped != nil {
		return failed.joinErrors(stopped, err)
	}
	return err
}

// noteLateStart records the call's wait on the first lock, for checkOverload.
func (a *acquisition) noteLateStart(ctx context.Context, began time.Duration) {
	if a.waits.total == 0 {
		return
	}
	a.late = lateStart{busy: a.members[a.waits.busiest].lock, done: ctx.Done(), limit: &a.limit, began: began, waited: a.waits.total}
	a.members[0].lock.lateStart.Store(&a.late)
}

// checkOverload records how a call has fared after its wait. ctx is the context of the claim or work.
func (k *Lock) checkOverload(ctx context.Context) {
	late := k.lateStart.Swap(nil)
	if late == nil {
		return
	}
	now := k.locker.now().Mono
	deadline, _ := ctx.Deadline()
	late.limit.ReportHolder(now-late.began-late.waited, deadline)
	late.warnIfCanceled(ctx, now)
}
