// Package retry provides backoff, jitter and interruptible sleep.
package retry

import (
	"math/rand/v2"
	"time"
)

const maxBackoff = time.Second

// Backoff returns how long to sleep after the given number of failed attempts: about 50, 100, 200
// ms, up to 1 s.
func Backoff(attempts int) time.Duration {
	d := 25 * time.Millisecond << min(attempts, 10)
	return min(d/2+Jitter(d), maxBackoff)
}

// Jitter returns a random duration below d, or 0 if d is not positive.
func Jitter(d time.Duration) time.Duration {
	if d <= 0 {
		return 0
	}
	return rand.N(d)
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
