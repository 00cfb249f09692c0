package faults

import "time"

// Probe is one look at Redis over new connections, independent of the lock's client.
type Probe struct {
	At time.Time
	// Renewable says that a primary, or a majority of a quorum, answered and had the lock.
	Renewable bool
}

// maxProbeGap is the longest time between two probes for which both still vouch.
const maxProbeGap = time.Second

// RenewableFor returns the longest unbroken time between from and to in which a lock could
// have been renewed. probes are in order.
func RenewableFor(probes []Probe, from, to time.Time) (longest time.Duration) {
	var start time.Time
	var previous Probe
	for _, p := range probes {
		if p.At.Before(from) || p.At.After(to) {
			continue
		}
		if !p.Renewable || !previous.Renewable || p.At.Sub(previous.At) > maxProbeGap {
			start = p.At
		}
		longest, previous = max(longest, p.At.Sub(start)), p
	}
	return longest
}
