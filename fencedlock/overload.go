package fencedlock

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"
)

const overloadWarning = "the deadline ended under the lock, after most of it was spent behind other holders: " +
	"set MaxWait low enough to leave time for the work"

// lateStart describes a call that had to wait for its lock. If the wait leaves the call too little
// time, we log overloadWarning.
type lateStart struct {
	busy          *Lock           // the lock that the call waited for longest
	done          <-chan struct{} // identifies the call's context
	deadline      time.Time       // zero unless the wait took over half of the call's timeout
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

// noteLateStart records the call's wait on the first lock, for checkOverload.
func (a *acquisition) noteLateStart(ctx context.Context, began time.Duration) {
	if a.waits.total == 0 {
		return
	}
	a.late = lateStart{busy: a.members[a.waits.busiest].lock, done: ctx.Done(), began: began, waited: a.waits.total}
	if deadline, ok := ctx.Deadline(); ok {
		timeout := a.locker.now().Mono - began + time.Until(deadline)
		if a.waits.total > timeout/2 {
			a.late.deadline = deadline
		}
	}
	a.members[0].lock.lateStart.Store(&a.late)
}

// checkOverload warns if a call spent most of its time waiting for the lock, and then hit its
// deadline during the claim or the work. A streak of canceled calls counts too, because a client's
// timeout reaches a server as a cancellation. ctx is the context of the claim or work.
func (k *Lock) checkOverload(ctx context.Context) {
	late := k.lateStart.Swap(nil)
	if late == nil {
		return
	}
	now := k.locker.now().Mono
	resource := late.busy.fence.Resource
	deadline, ok := ctx.Deadline()
	overloaded := ok && deadline.Equal(late.deadline) && time.Until(deadline) <= 0
	canceled := errors.Is(ctx.Err(), context.Canceled) && ctx.Done() == late.done
	if !overloaded && canceled && late.waited > (now-late.began)/2 {
		overloaded = k.locker.cancellations.add(resource, late.began, now)
	}
	if overloaded && k.locker.overloadWarnings.Allow(resource, now) {
		late.busy.events().warnOfMistake(overloadWarning, late.busy.fence.ID, slog.Duration("waited", late.waited))
	}
}

// maxStreaks bounds the memory of cancelStreaks.
const maxStreaks = 4096

// cancelStreaks tracks the calls that were canceled under their lock. In a streak, each call was
// already waiting when the previous call was canceled. It is safe for concurrent use.
type cancelStreaks struct {
	mu         sync.Mutex
	byResource map[string]cancelStreak
}

type cancelStreak struct {
	first, last time.Duration
	calls       int
}

// add records a cancellation, and reports whether its streak shows an overload: three calls or
// more, spread over a quarter of the call's duration. A shutdown cancels its calls much faster.
func (c *cancelStreaks) add(resource string, began, now time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byResource == nil || len(c.byResource) == maxStreaks {
		c.byResource = make(map[string]cancelStreak)
	}
	streak := c.byResource[resource]
	if streak.last <= began {
		streak = cancelStreak{first: now}
	}
	streak.last = now
	streak.calls++
	c.byResource[resource] = streak
	return streak.calls >= 3 && now-streak.first > (now-began)/4
}
