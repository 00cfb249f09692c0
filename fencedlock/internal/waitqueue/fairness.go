package waitqueue

import "time"

const (
	// MaxYields is how many places in a row a process gives up. If it has had no grant by then, its
	// rivals probably wait without a limit, and only a kept place can reach the front.
	MaxYields = 4
	// turnDivisor ends the turns of an overloaded process after an eighth of its next waiter's Limit.
	turnDivisor = 8
)

// fairness keeps a busy process from staying ahead of quiet ones, whose waiters give up at their Limit.
// It restricts only latecomers, and only after a waiter of the process has reached its Limit. The
// mutex of Queues guards it, and is held in all functions of this file.
type fairness struct {
	places     uint64 // taken in the backend's queue
	yields     int    // places given up since the last grant
	turnedAway bool   // a waiter has reached its Limit since the last grant
	overloaded bool   // turnedAway was set at the last grant
	grantedAt  time.Duration
}

func (f *fairness) granted(now time.Duration) {
	*f = fairness{places: f.places, overloaded: f.turnedAway, grantedAt: now}
}

// isLatecomer reports whether w has a Limit, and joined after the process had taken its last place.
func (w *Waiter) isLatecomer() bool {
	return w.limit.length > 0 && w.placesAtJoin == w.queue.fairness.places
}

// yieldPlace reports whether w must do without the place of the waiter before it, and counts that.
func (w *Waiter) yieldPlace() bool {
	f := &w.queue.fairness
	if !w.isLatecomer() || f.yields == MaxYields {
		return false
	}
	f.yields++
	return true
}

// yieldsTurn reports whether the lock should go to the next process instead of w.
func (w *Waiter) yieldsTurn() bool {
	f := &w.queue.fairness
	return f.overloaded && w.isLatecomer() && w.queues.now().Mono-f.grantedAt > w.limit.length/turnDivisor
}
