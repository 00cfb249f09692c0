package claim

import (
	"context"
	"sync/atomic"
	"time"
)

const (
	// probeWait is the lock_timeout of a probe: a claim attempt that must not tie up its
	// connection.
	probeWait = time.Millisecond
	// maxProbePause is the longest pause between two attempts of a blocked claim that has to poll.
	maxProbePause = time.Second
	// probeExitWait is how long a polling claim waits for evicted sessions to exit.
	//
	// Do not lower it, or older transactions get less time to finish before they are evicted. The
	// server caps their 50 ms grace period at a quarter of this value.
	probeExitWait = 200 * time.Millisecond
)

// limiter keeps a Locker's claims from using up the pool while they wait for older holders'
// transactions. Blocked claims may occupy half of the pool, or two connections if that is more.
//
// Claims over the limit poll instead, with a minimal lock_timeout. Polling claims can still evict
// an older holder, so the limit does not delay eviction.
type limiter struct{ current atomic.Pointer[semaphores] }

type semaphores struct {
	poolSize    int
	wait, probe chan struct{}
}

// permit is the limiter's permission to use a connection for one claim attempt.
type permit struct {
	semaphore chan struct{} // where to release the permit; nil if the attempt is exempt from the limit
	probe     bool
}

func (s permit) release() {
	if s.semaphore != nil {
		<-s.semaphore
	}
}

// forSize returns the semaphores for poolSize. It replaces them if the size has changed, as after
// sql.DB.SetMaxOpenConns.
func (l *limiter) forSize(poolSize int) *semaphores {
	if old := l.current.Load(); old == nil || old.poolSize != poolSize {
		l.current.CompareAndSwap(old, &semaphores{poolSize, make(chan struct{}, max(poolSize/2-1, 1)), make(chan struct{}, 1)})
	}
	return l.current.Load()
}

// acquire waits until the claim t may use a pool connection for its next attempt. It returns false
// if ctx ends or the claim times out first.
func (l *limiter) acquire(ctx context.Context, poolSize int, t *pendingClaim) (s permit, ok bool) {
	// Skip the limit if the pool's size is unknown (0). Also skip it for a claim without a lease,
	// which gets only one attempt and so cannot poll.
	if poolSize == 0 || t.Lease == nil {
		return permit{}, true
	}
	sem := l.forSize(poolSize)
	select {
	case sem.wait <- struct{}{}:
		return permit{semaphore: sem.wait}, true
	default:
	}
	// Too many claims are waiting already, but this one may not block at all. Try it immediately,
	// with a minimal lock_timeout.
	if !t.skippedByGroup && t.busyErr == nil {
		return permit{probe: true}, true
	}
	var probe chan struct{}
	var paused, giveUp <-chan time.Time
	if t.busyErr == nil {
		probe = sem.probe
	} else {
		paused = time.After(t.probePause())
		giveUp = time.After(time.Until(t.GiveUpAt))
	}
	for {
		select {
		case sem.wait <- struct{}{}:
			return permit{semaphore: sem.wait}, true
		case probe <- struct{}{}:
			return permit{semaphore: sem.probe, probe: true}, true
		case <-paused:
			probe = sem.probe
		case <-giveUp:
			return permit{}, false
		case <-ctx.Done():
			return permit{}, false
		}
	}
}

// probePause returns the backoff before a blocked claim's next attempt. The backoff grows with the
// time already waited.
func (t *pendingClaim) probePause() time.Duration {
	pause := min(time.Since(t.Began), maxProbePause, time.Until(t.GiveUpAt)/2)
	if t.Evicts() {
		// Wake up in time to evict. Once EvictAt has passed, Abs restarts the backoff from zero.
		pause = min(pause, time.Until(t.EvictAt).Abs())
	}
	return pause
}
