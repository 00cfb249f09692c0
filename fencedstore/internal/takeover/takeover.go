// Package takeover decides how long a claim waits for older transactions, and when it ends them.
package takeover

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// ExitWait is how long a claim waits for the evicted sessions to roll back.
const ExitWait = time.Second

// Policy controls how long a claim waits for an older holder, and whether it evicts that holder.
// Defaults must already be filled in.
type Policy struct {
	LockTimeout     time.Duration
	EvictAfter      time.Duration
	DisableEviction bool
}

// Plan is the schedule of one claim.
type Plan struct {
	// Lease is the lease of the fence being claimed. If it is nil, the claim never evicts older
	// holders.
	Lease fencedstore.Lease
	Began time.Time
	// GiveUpAt is when the claim stops waiting for older transactions, and fails. It is zero for a
	// claim that has neither a deadline nor a lease.
	GiveUpAt time.Time
	// EvictAt is when the claim starts to evict the sessions that block it, or zero for never.
	EvictAt time.Time
	// MinAge is how old a holder's claim must be before we evict that holder. It is normally zero.
	//
	// A short context deadline can make us evict early, which could hit a healthy holder that has
	// just started. In that case MinAge is Policy.EvictAfter, so that the holder gets its full
	// time.
	MinAge time.Duration
}

// Plan decides when a claim of f, starting now, will evict older holders and when it will give up.
func (p Policy) Plan(ctx context.Context, f fencedstore.Fence) Plan {
	now := time.Now()
	plan := Plan{Lease: fencedstore.LeaseOf(ctx, f), Began: now}
	if deadline, ok := ctx.Deadline(); ok {
		// Give up a little before the deadline, so that the server's answer can still arrive.
		plan.GiveUpAt = deadline.Add(-min(deadline.Sub(now)/8, time.Second))
	} else if plan.Lease != nil {
		plan.GiveUpAt = now.Add(p.LockTimeout)
		if !p.DisableEviction {
			plan.GiveUpAt = plan.GiveUpAt.Add(p.EvictAfter).Add(ExitWait)
		}
	}
	if plan.Lease == nil || p.DisableEviction {
		return plan
	}
	plan.EvictAt = now.Add(p.EvictAfter)
	// If the deadline is too close to wait for EvictAfter, evict earlier. Otherwise callers with
	// short deadlines could never get past a paused holder.
	budget := plan.GiveUpAt.Sub(now)
	if latest := budget - min(budget/2, ExitWait); latest < p.EvictAfter {
		plan.EvictAt = now.Add(latest)
		plan.MinAge = p.EvictAfter
	}
	return plan
}

// Evicts reports whether the claim may kill the sessions that block it. Only the lock's current
// holder may do that, so the result is false if the lease may have expired.
func (p *Plan) Evicts() bool { return !p.EvictAt.IsZero() && p.Lease.Remaining() > 0 }

// StoresEvict reports whether a lock can rely on its stores of type S to evict paused holders. The
// lock must have at least one store of that type, and evicts must return true for each. A nil lease
// yields false.
func StoresEvict[S any](lease fencedstore.Lease, evicts func(S) bool) (all bool) {
	if lease == nil {
		return false
	}
	for _, store := range lease.Stores() {
		if s, ok := store.(S); ok {
			if all = evicts(s); !all {
				return false
			}
		}
	}
	return all
}
