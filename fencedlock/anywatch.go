package fencedlock

import (
	"context"
	"sync/atomic"
)

// slotWatch is the parent context of a lock that a slotQueue requests. Until a call adopts the
// lock, its events go to the queue. From then on it has the values of that call.
type slotWatch struct {
	context.Context
	caller atomic.Pointer[context.Context]
	hooks  Hooks
}

// Value implements [context.Context].
func (w *slotWatch) Value(key any) any {
	if ctx := w.caller.Load(); ctx != nil {
		return (*ctx).Value(key)
	}
	return nil
}

// newWatch records the state of a slot, and has the first waiter call the hooks for requests.
// A hook may panic or call Close, so it cannot run on the queue's goroutines.
func (q *slotQueue) newWatch(slot int) *slotWatch {
	forward := func(outage error, call func(context.Context, *Hooks)) {
		q.locked(func() {
			if q.states[slot].outage = outage; len(q.waiters) > 0 {
				select {
				case q.waiters[0].hooks <- call:
				default:
				}
			}
		})
	}
	return &slotWatch{Context: context.Background(), hooks: Hooks{
		Contended: func(_ context.Context, held *HeldError) {
			q.locked(func() { q.states[slot] = slotState{held: held} })
		},
		Answered: func(_ context.Context, resource string) {
			forward(nil, func(ctx context.Context, h *Hooks) {
				if h.Answered != nil {
					h.Answered(ctx, resource)
				}
			})
		},
		RequestFailed: func(_ context.Context, resource string, err error) {
			forward(err, func(ctx context.Context, h *Hooks) {
				if h.RequestFailed != nil {
					h.RequestFailed(ctx, resource, err)
				}
			})
		},
	}}
}

// finishRequests is a context whose end stops a wait, but no request that is under way. A request
// that is cut short may overtake its own clean-up, and block the slot for up to a second.
type finishRequests struct{ context.Context }
