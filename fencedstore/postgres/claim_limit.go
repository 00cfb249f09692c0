package postgres

import (
	"context"
	"time"
)

const (
	// unlimitedPoolSize stands in for the size of an sql.DB without a limit. The server has one.
	unlimitedPoolSize = 32
	// maxProbePause is the longest pause between two probes of a claim.
	maxProbePause = time.Second
	// probeExitWait is the exitWait of a probe. With less, take_over would shorten the 50 ms
	// that it gives short transactions to end.
	probeExitWait = 200 * time.Millisecond
)

// waitLimit keeps the busy claims of lock holders to half of a pool, or two connections. A claim
// without a wait slot probes: it claims, and evicts when that is due, with a short
// lock_timeout. So claims that wait for long hold up no takeover.
type waitLimit struct {
	poolSize    int
	wait, probe chan struct{} // semaphores
}

// waitLimit returns nil if the size of the pool is unknown. An sql.DB can change its size.
func (c *claimer) waitLimit() *waitLimit {
	size := c.pool.size()
	if size == 0 {
		return nil
	}
	if old := c.limit.Load(); old == nil || old.poolSize != size {
		c.limit.CompareAndSwap(old, &waitLimit{size, make(chan struct{}, max(size/2-1, 1)), make(chan struct{}, 1)})
	}
	return c.limit.Load()
}

// acquireSlot admits the next attempt of t, and sets t.probing. It returns nil if ctx ends, or
// if a claim that was busy must give up.
func (c *claimer) acquireSlot(ctx context.Context, t *takeover) (release func()) {
	t.probing = false
	limit := c.waitLimit()
	if limit == nil || t.lease == nil { // without a lease there is only one attempt
		return func() {}
	}
	select {
	case limit.wait <- struct{}{}:
		return func() { <-limit.wait }
	default:
	}
	if !t.skipped && t.busy == nil { // probably free
		t.probing = true
		return func() {}
	}
	var probe chan struct{}
	var paused, giveUp <-chan time.Time
	if t.busy == nil {
		probe = limit.probe
	} else {
		paused, giveUp = time.After(t.probePause()), time.After(time.Until(t.giveUpAt))
	}
	for {
		select {
		case limit.wait <- struct{}{}:
			return func() { <-limit.wait }
		case probe <- struct{}{}:
			t.probing = true
			return func() { <-limit.probe }
		case <-paused:
			probe = limit.probe
		case <-giveUp:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// probePause grows with the time since the claim began, and again since eviction became due.
func (t *takeover) probePause() time.Duration {
	pause := min(time.Since(t.began), maxProbePause, time.Until(t.giveUpAt)/2)
	if t.evicts() {
		pause = min(pause, time.Until(t.evictAt).Abs())
	}
	return pause
}
