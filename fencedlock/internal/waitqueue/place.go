package waitqueue

import "github.com/fenced-go/fenced/fencedlock/internal/backend"

// Place is the process's entry in the backend's queue. The next head continues under the
// same Owner, so it also gets a lock that was granted in between.
type Place struct {
	Request    backend.AcquireRequest // the last one of the previous head
	Unanswered int                    // requests that may still reach the backend
	// Release gives the place up. It is called if all waiters leave without taking it.
	Release func()
}

// PassPlace leaves p to the next waiter once w has left. It returns false if there is none.
func (w *Waiter) PassPlace(p *Place) bool {
	w.queues.mu.Lock()
	defer w.queues.mu.Unlock()
	if len(w.queue.waiters) < 2 {
		return false
	}
	w.place = p
	return true
}

// TakePlace returns the place that the previous head left, or nil. The caller now owns it.
func (w *Waiter) TakePlace() *Place {
	w.queues.mu.Lock()
	defer w.queues.mu.Unlock()
	p := w.place
	w.place = nil
	return p
}
