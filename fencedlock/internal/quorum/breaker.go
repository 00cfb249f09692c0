package quorum

import (
	"sync"
	"time"

	"github.com/fenced-go/fenced/internal/retry"
)

const (
	// minCooldown is how long a node is skipped after its first failure.
	minCooldown = 50 * time.Millisecond
	// MaxCooldown is how long a node is skipped after many failures in a row, before jitter.
	MaxCooldown = 2 * time.Second
	// stallAfter is how long a node may leave all requests unanswered before it is skipped,
	// even if none has failed yet.
	stallAfter = 100 * time.Millisecond
	// maxInFlight bounds the requests in flight to one node. A request that bypasses the breaker
	// may exceed the limit, but only if the node is responsive.
	maxInFlight = 4096
)

// breaker is a circuit breaker: a node that does not answer gets only an occasional request.
type breaker struct {
	mu          sync.Mutex
	failures    int // in a row
	lastFailure time.Duration
	retryAt     time.Duration
	inFlight    int
	silentSince time.Duration
	// excused is how long interrupted requests have waited since the node's last reply. It covers
	// the time up to countedUntil, so that concurrent requests count once.
	excused, countedUntil time.Duration
}

func (b *breaker) healthy(now time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.failures == 0 && !b.stalled(now) && b.inFlight < maxInFlight
}

// failing reports whether the node's last request got no reply.
func (b *breaker) failing() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.failures > 0
}

// frozen reports whether the node seems to hang: a request is in flight, and the node either did
// not answer its last request or has sent nothing for longer than patience.
func (b *breaker) frozen(now, patience time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.inFlight > 0 && (b.failures > 0 || now-b.silentSince > patience)
}

func (b *breaker) stalled(now time.Duration) bool {
	return b.inFlight > 0 && now-b.silentSince > stallAfter
}

// allow reports whether a request may be sent. force lets it through an open breaker. After a true
// result, the caller must call record, cancel or excuse.
func (b *breaker) allow(now time.Duration, force bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	coolingDown := b.failures > 0 && now < b.retryAt
	open := b.stalled(now) || coolingDown
	full := b.inFlight >= maxInFlight
	if (open && full) || (!force && (open || full)) {
		return false
	}
	if b.failures > 0 {
		b.retryAt = now + b.cooldown()
	}
	if b.inFlight == 0 {
		b.silentSince = now
	}
	b.inFlight++
	return true
}

func (b *breaker) cooldown() time.Duration {
	d := retry.Exponential(minCooldown, MaxCooldown, b.failures-1)
	return d*3/4 + retry.Jitter(d/2)
}

// cancel undoes allow for a request that was not sent. It ends the cooldown, so that the next
// request can probe the node.
func (b *breaker) cancel() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.inFlight--
	b.retryAt = 0
}

// excuse ends a request that its caller has interrupted, without counting a failure. Impatient
// callers must not hide a frozen node, so their waits add up. Once the waits reach patience, excuse
// returns false, and the caller must call record.
func (b *breaker) excuse(began, now, patience time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.excused += now - max(began, b.countedUntil)
	b.countedUntil = now
	if b.failures > 0 || max(b.excused, now-began) >= patience {
		return false
	}
	b.inFlight--
	return true
}

// record counts the outcome of a request, and reports whether that opened or closed the breaker.
// Concurrent requests that fail count as one failure.
func (b *breaker) record(replied bool, began, now time.Duration) (changed bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.inFlight--
	switch {
	case replied:
		changed = b.failures > 0
		b.failures = 0
		b.excused = 0
		b.countedUntil = now
		b.silentSince = now
	case b.failures == 0 || began >= b.lastFailure:
		changed = b.failures == 0
		b.failures++
		b.lastFailure = now
		b.retryAt = now + b.cooldown()
	}
	return changed
}
