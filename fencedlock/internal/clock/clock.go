// Package clock reads the monotonic and the wall clock together.
package clock

import "time"

// MaxSkew is how far a client's wall clock may differ from a server's.
const MaxSkew = time.Second

// Instant is one reading of both clocks. The monotonic clock cannot be set, but stops
// while the machine sleeps. The wall clock keeps running, but can be set.
type Instant struct {
	Mono time.Duration // since the Clock was made
	Wall time.Duration // since 1970
}

// Proposal returns the fence ID that a client proposes to Redis at time i: the smallest positive ID
// above the Unix time in microseconds.
func (i Instant) Proposal() int64 { return max(int64(i.Wall/time.Microsecond), 0) + 1 }

// Clock returns the current time.
type Clock func() Instant

// New returns the machine's clock.
func New() Clock {
	start := time.Now()
	return func() Instant {
		t := time.Now()
		return Instant{Mono: t.Sub(start), Wall: time.Duration(t.UnixNano())}
	}
}
