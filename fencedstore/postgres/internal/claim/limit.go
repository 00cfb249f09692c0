package claim

import (
	"context"
	"sync/atomic"
	"time"
)

const (
	// probeWait is the lock_timeout of a probe.
	probeWait = time.Millisecond
	// maxProbePause is the longest pause between two probes of a claim.
	maxProbePause = time.Second
	// probeExitWait is the takeover.ExitWait of a probe. With less, take_over would shorten the 50 ms
	// that it gives short transactions to end.
	probeExitWait = 200 * time.Millisecond
)

// limiter keeps the busy claims of lock holders to half of a pool, or two connections. A claim
// without a wait slot probes: it claims, and evicts when eviction is due, with a short
// lock_timeout. So claims that wait for long hold up no takeover.
type limiter struct{ current atomic.Pointer[semaphores] }

type semaphores struct {
	poolSize    int
	wait, probe chan struct{}
}

// permit admits one attempt of a claim.
type permit struct {
	semaphore chan struct{} // nil if the attempt is not counted
	probe     bool
}

func (s permit) release() {
	if s.semaphore != nil {
		<-s.semaphore
	}
}

// forSize follows an sql.DB that changes its size.
func (l *limiter) forSize(poolSize int) *semaphores {
	if old := l.current.Load(); old == nil || old.poolSize != poolSize {
		l.current.CompareAndSwap(old, &semaphores{poolSize, make(chan struct{}, max(poolSize/2-1, 1)), make(chan struct{}, 1)})
	}
	return l.current.Load()
}

// acquire admits the next attempt of t. It fails if ctx ends, or if a busy claim must give up.
// A poolSize of 0 is unknown, and sets no limit.
func (l *limiter) acquire(ctx context.Context, poolSize int, t *pendingClaim) (s permit, ok bool) {
	if poolSize == 0 || t.Lease == nil { // without a lease there is only one attempt
		return permit{}, true
	}
	sem := l.forSize(poolSize)
	select {
	case sem.wait <- struct{}{}:
		return permit{semaphore: sem.wait}, true
	default:
	}
	if !t.skippedByGroup && t.busyErr == nil { // the resource is probably free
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

// probePause grows with the time since the claim began, and again since eviction became due.
func (t *pendingClaim) probePause() time.Duration {
	pause := min(time.Since(t.Began), maxProbePause, time.Until(t.GiveUpAt)/2)
	if t.Evicts() {
		pause = min(pause, time.Until(t.EvictAt).Abs())
	}
	return pause
}
