// Package takeover decides how long a claim waits for older transactions, and when it ends them.
package takeover

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// ExitWait is how long a claim waits for the evicted sessions to roll back.
const ExitWait = time.Second

// Policy has the options of a store that concern a takeover, with the defaults filled in.
type Policy struct {
	LockTimeout     time.Duration
	EvictAfter      time.Duration
	DisableEviction bool
}

// Plan is the schedule of one claim.
type Plan struct {
	// Lease is that of the claimed fence. A claim without a lease does not evict.
	Lease fencedstore.Lease
	Began time.Time
	// GiveUpAt is zero for a claim that has neither a deadline nor a lease.
	GiveUpAt time.Time
	// EvictAt is zero for a claim that does not evict.
	EvictAt time.Time
	// MinAge is how old the older claim must be, if EvictAt is ahead of Policy.EvictAfter.
	MinAge time.Duration
}

// Plan returns the schedule of a claim of f that begins now.
func (p Policy) Plan(ctx context.Context, f fencedstore.Fence) Plan {
	now := time.Now()
	plan := Plan{Lease: fencedstore.LeaseOf(ctx, f), Began: now}
	if deadline, ok := ctx.Deadline(); ok {
		plan.GiveUpAt = deadline.Add(-min(deadline.Sub(now)/8, time.Second)) // for the server's answer to arrive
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
	// Callers whose deadlines are shorter than the grace period must get through, too.
	budget := plan.GiveUpAt.Sub(now)
	if latest := budget - min(budget/2, ExitWait); latest < p.EvictAfter {
		plan.EvictAt = now.Add(latest)
		plan.MinAge = p.EvictAfter
	}
	return plan
}

// Evicts is false once the lease is over or in doubt: only the lock's holder may evict.
func (p *Plan) Evicts() bool { return !p.EvictAt.IsZero() && p.Lease.Remaining() > 0 }

// StoresEvict reports whether the lock behind lease, which may be nil, claims at stores of type S,
// and all of them evict.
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
