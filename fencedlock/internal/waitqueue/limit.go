package waitqueue

import "time"

// OverduePoll is how often a waiter beyond its Limit checks whether an outage has ended.
const OverduePoll = 50 * time.Millisecond

// Limit is when a call stops waiting for other holders. Unlike a context's deadline, it ends a wait
// only while a holder is known to be in the way. The zero value is no limit.
type Limit struct {
	end time.Time
}

// LimitIn returns the Limit that is reached after d, or none if d is 0.
func LimitIn(d time.Duration) Limit {
	if d == 0 {
		return Limit{}
	}
	return Limit{end: time.Now().Add(d)}
}

func (l Limit) isSet() bool { return !l.end.IsZero() }

// Reached reports whether the time is up.
func (l Limit) Reached() bool { return l.isSet() && time.Until(l.end) <= 0 }

// Cap shortens a pause so that it ends with the limit.
func (l Limit) Cap(pause time.Duration) time.Duration {
	if !l.isSet() {
		return pause
	}
	return min(pause, time.Until(l.end))
}

// Alarm returns a channel that fires at the limit, or nil if there is none.
func (l Limit) Alarm() <-chan time.Time {
	if !l.isSet() {
		return nil
	}
	return time.After(time.Until(l.end))
}
