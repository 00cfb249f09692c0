package lease

import (
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/clock"
)

// A lease must end locally before it ends in Redis, even if the local clock runs slow. The expected
// times are literals, so that the test fails if Margin shrinks.
func TestLeaseEndsEarlierHereThanInARedisWhoseClockIsFast(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ ttl, ends time.Duration }{
		{10 * time.Millisecond, 7900 * time.Microsecond},
		{time.Second, 988 * time.Millisecond},
		{30 * time.Second, 29698 * time.Millisecond},
	} {
		e := Validity{TTL: c.ttl}
		for _, at := range []func(time.Duration) clock.Instant{
			func(d time.Duration) clock.Instant { return clock.Instant{Mono: d} },
			func(d time.Duration) clock.Instant { return clock.Instant{Wall: d} },
		} {
			if left := e.Remaining(at(c.ends - time.Nanosecond)); left != time.Nanosecond {
				t.Errorf("a lease of %v has %v left just before %v, want 1ns", c.ttl, left, c.ends)
			}
			if left := e.Remaining(at(c.ends)); left != 0 {
				t.Errorf("a lease of %v has %v left after %v, want 0", c.ttl, left, c.ends)
			}
			if fast := c.ends * 1009 / 1000; e.TTL-fast < 0 {
				t.Errorf("a lease of %v ends after %v here, and after less in a Redis that is 0.9 %% faster", c.ttl, c.ends)
			}
		}
	}
}

func TestTheFurtherClockCounts(t *testing.T) {
	t.Parallel()
	start := clock.Instant{Mono: time.Minute, Wall: time.Hour}
	e := Validity{Start: start, TTL: 10 * time.Second}
	whole := e.TTL - Margin(e.TTL)
	for _, c := range []struct {
		mono, wall time.Duration
		left       time.Duration
		doubtful   bool
	}{
		{0, 0, whole, false},
		{time.Second, time.Second, whole - time.Second, false},
		{time.Second, time.Second + 50*time.Millisecond, whole - time.Second - 50*time.Millisecond, false},
		{time.Second, -time.Hour, whole - time.Second, false},
		{time.Second, 2 * time.Second, whole - 2*time.Second, true},
		{20 * time.Second, 0, whole - 20*time.Second, false},
	} {
		now := clock.Instant{Mono: start.Mono + c.mono, Wall: start.Wall + c.wall}
		if got := e.Remaining(now); got != c.left {
			t.Errorf("after %v and %v: left %v, want %v", c.mono, c.wall, got, c.left)
		}
		if got := e.ClockJumped(now); got != c.doubtful {
			t.Errorf("after %v and %v: doubtful %v", c.mono, c.wall, got)
		}
	}
}
