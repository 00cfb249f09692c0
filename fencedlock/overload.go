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
	a.hasLimit = true
	a.limit = waitqueue.LimitIn(a.maxWait)
	deadline, hasDeadline := ctx.Deadline()
	if hasDeadline && a.mode == waitForLock && a.delivery == nil {
		a.limit = a.limit.WithDeadline(deadline, &a.locker.margins, resource)
	}
}

// takeInTurn is takeAll for a call that may become late. Such a call leaves the queue, but asks again
// from time to time, because the calls to which it gave way may be gone.
func (a *acquisition) takeInTurn(ctx context.Context) (*member, error) {
	for {
		failed, err := a.takeAll(ctx)
		if failed == nil || !failed.isHeld(err) {
			return failed, err
		}
		pause, wasLate := a.limit.LatePause()
		if !wasLate {
			return failed, err
		}
		// Start afresh. The next waiter may have taken over the queue entry of failed, and so its owner.
		a.replace(a.members)
		a.blocked = true
		if stopped := a.locker.sleep(ctx, pause); stopped != nil {
			return a.members[failed.index], failed.joinErrors(stopped, err)
		}
		a.waits.add(failed, pause)
	}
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
