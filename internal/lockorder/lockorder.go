// Package lockorder tells a store whether a lock of this process was acquired before a transaction
// began. It counts, because a clock may give both events the same time.
package lockorder

import "sync/atomic"

// Moment orders the events of this process.
type Moment uint64

var last atomic.Uint64

// Now returns a Moment that is later than all before it.
func Now() Moment { return Moment(last.Add(1)) }

// AcquiredBefore reports whether lease, a fencedstore.Lease, is known to be older than m.
func AcquiredBefore(lease any, m Moment) bool {
	l, ok := lease.(interface{ AcquiredAt() Moment })
	return ok && l.AcquiredAt() < m
}
