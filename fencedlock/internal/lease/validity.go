package lease

import (
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/clock"
)

// Margin returns the safety margin that a holder subtracts from its TTL: 1 % for clock drift, plus
// 2 ms for clock resolution.
func Margin(ttl time.Duration) time.Duration { return ttl/100 + 2*time.Millisecond }

// Validity is the time for which a holder may rely on its lock: TTL, counted from just
// before the request was sent.
type Validity struct {
	Start clock.Instant
	TTL   time.Duration
}

// Remaining returns the time left, which may be negative. It uses whichever of the wall and
// monotonic clocks has advanced further, because the monotonic clock stops during a suspend.
func (v Validity) Remaining(now clock.Instant) time.Duration {
	elapsed := max(now.Mono-v.Start.Mono, now.Wall-v.Start.Wall)
	return v.TTL - Margin(v.TTL) - elapsed
}

// remainingMono is the time left by the monotonic clock alone.
func (v Validity) remainingMono(now clock.Instant) time.Duration {
	return v.TTL - Margin(v.TTL) - (now.Mono - v.Start.Mono)
}

// ClockJumped reports whether the wall clock ran ahead of the monotonic one by more than
// drift explains: the machine slept, or the clock was set.
func (v Validity) ClockJumped(now clock.Instant) bool {
	return (now.Wall-v.Start.Wall)-(now.Mono-v.Start.Mono) > Margin(v.TTL)
}
