package fencedlock

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"
)

const canceledWarning = "calls keep being canceled under the lock, after most of their time was spent behind other holders: " +
	"give their context a deadline that comes before the clients' timeout"

// warnIfCanceled warns if calls spend most of their time waiting, and are then canceled during the
// claim or the work. A client's timeout reaches a server in that way, and without a deadline we
// cannot tell which calls are late. ctx is the context of the claim or work.
func (late *lateStart) warnIfCanceled(ctx context.Context, now time.Duration) {
	canceled := errors.Is(ctx.Err(), context.Canceled) && ctx.Done() == late.done
	if !canceled || late.waited <= (now-late.began)/2 {
		return
	}
	k := late.busy
	isStreak := k.locker.cancellations.add(k.fence.Resource, late.began, now)
	if isStreak && k.locker.canceledWarnings.Allow(k.fence.Resource, now) {
		k.events().warnOfMistake(canceledWarning, k.fence.ID, slog.Duration("waited", late.waited))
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
