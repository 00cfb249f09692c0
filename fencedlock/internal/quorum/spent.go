package quorum

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/ticket"
)

// dropSpentTickets deletes locks left over from finished hand-overs, and reports whether it found
// any. A leftover arises like this:
//  1. A process starts a hand-over, and passes its lock to a placeholder, the ticket.
//  2. The receiving process takes the lock from the ticket while node C is down.
//  3. C comes back with the ticket's lock, and refuses every caller for up to a day.
func (r *round) dropSpentTickets(ctx context.Context) (dropped bool) {
	q := r.quorum
	if r.yes == 0 || len(r.errs) == 0 || !slices.ContainsFunc(r.others, ticket.Holds) {
		return false
	}
	keys := r.proposal.Keys
	// keys.Passed holds the newest fence that a node has handed over. Tickets up to that fence are
	// used up.
	//
	// Inspect reports the highest counter of all nodes, so have it read keys.Passed as the counter.
	keys.Counter = keys.Passed()
	snapshot := q.Inspect(ctx, []backend.Keys{keys})[0].Reply
	var wg sync.WaitGroup
	defer wg.Wait()
	for i, n := range snapshot.Nodes {
		if lock := n.Reply.LockInfo; ticket.Holds(lock) && lock.FenceID <= snapshot.Counter {
			dropped = true
			// Deleting the lock would require its secret holder ID. Instead, force it over to us
			// with a TTL of one millisecond.
			req := backend.ForceRequest{Owner: r.proposal.Owner, TTL: time.Millisecond, FenceID: lock.FenceID}
			wg.Go(func() { _, _ = q.nodes[i].Voter.Force(ctx, req) })
		}
	}
	return dropped
}
