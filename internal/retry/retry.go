// Package retry provides backoff, jitter and interruptible sleep.
package retry

import (
	"context"
	"math/rand/v2"
	"time"
)

const maxBackoff = time.Second

// Exponential returns first, doubled n times, but at most limit.
func Exponential(first, limit time.Duration, n int) time.Duration {
	if first > limit>>n { // first<<n may overflow
		return limit
	}
	return first << n
}

// Backoff returns how long the lock sleeps after the given number of failed attempts: about 50, 100,
// 200 ms, up to 1 s.
func Backoff(attempts int) time.Duration {
	d := Exponential(25*time.Millisecond, 2*maxBackoff, attempts)
	return min(d/2+Jitter(d), maxBackoff)
}

// Jitter returns a random duration below d, or 0 if d is not positive.
func Jitter(d time.Duration) time.Duration {
	if d <= 0 {
		return 0
	}
	return rand.N(d)
}

// Wait waits for d, or until ctx ends. It returns false if ctx has ended.
func Wait(ctx context.Context, d time.Duration) bool {
	Sleep(d, ctx.Done(), nil)
	return ctx.Err() == nil
}

// Sleep waits for d. It returns false early if it receives from either channel. Both may
// be nil.
func Sleep(d time.Duration, wake, stop <-chan struct{}) bool {
	if d <= 0 {
		return true
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-wake:
	case <-stop:
	}
	return false
}
