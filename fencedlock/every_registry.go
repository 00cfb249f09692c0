package fencedlock

import (
	"context"
	"sync"
)

// jobID identifies a periodic job. Calls of Every with equal IDs share their successes.
type jobID struct{ resource, name, schedule string }

// jobRegistry has the calls of Every on one Locker.
type jobRegistry struct {
	mu    sync.Mutex
	calls map[jobID]*jobCall
}

type jobCall struct{ ctx context.Context }

// isLive is false for a call that has been canceled, as in a reload, but still waits for its run.
func (c *jobCall) isLive() bool { return c != nil && c.ctx.Err() == nil }

// add refuses a job that the Locker already runs, because only one of the two functions would run in
// each period.
func (r *jobRegistry) add(ctx context.Context, id jobID) (remove func(), _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.calls[id].isLive() {
		return nil, invalid("Job.Name", "is already scheduled for this resource: give each function its own name, and each replica its own Locker")
	}
	call := &jobCall{ctx}
	r.calls[id] = call
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.calls[id] == call {
			delete(r.calls, id)
		}
	}, nil
}

func (r *jobRegistry) has(id jobID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.calls[id].isLive()
}
