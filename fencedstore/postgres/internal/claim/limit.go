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
	// probeExitWait is how long a polling claim waits for the sessions that it evicts to exit. Do
	// not lower it: before evicting, fencedstore.take_over gives short transactions a grace period
	// of 50 ms, or a quarter of this value if that is less.
	probeExitWait = 200 * time.Millisecond
)

// limiter keeps lock holders' claims that are blocked by older transactions from filling the pool.
// They get half of its connections, but at least two.
//
// Only a claim with a wait permit may block on the server. The others poll with probes, which are
// attempts with a minimal lock_timeout. A probe can evict too, so long waits never delay another
// claim's eviction.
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

// acquire waits for a permit for t's next attempt. It returns false if ctx ends, or if a retry
// reaches t.GiveUpAt. A poolSize of 0 means unknown, and sets no limit.
func (l *limiter) acquire(ctx context.Context, poolSize int, t *pendingClaim) (s permit, ok bool) {
	if poolSize == 0 || t.Lease == nil { // a claim without a lease never retries, so it cannot poll
		return permit{}, true
	}
	sem := l.forSize(poolSize)
	select {
	case sem.wait <- struct{}{}:
		return permit{semaphore: sem.wait}, true
	default:
	}
	// No wait permit is free, but nothing suggests yet that the claim will block. So try at once,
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
// claim's age. It never extends past t.EvictAt, and starts again from zero there.
func (t *pendingClaim) probePause() time.Duration {
	pause := min(time.Since(t.Began), maxProbePause, time.Until(t.GiveUpAt)/2)
	if t.Evicts() {
		pause = min(pause, time.Until(t.EvictAt).Abs())
	}
	return pause
}
