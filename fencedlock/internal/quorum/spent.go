package quorum

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/ticket"
)

// dropSpentTickets removes leftover locks of finished hand-overs that block this round's majority,
// and reports whether it found any.
//
// If a node is down while a receiver accepts a ticket, that node keeps the ticket's lock for up to
// a day. The nodes that were up record the ticket's fence in Keys.Passed. So a ticket is known to
// be spent if any node's Keys.Passed has reached the ticket's fence.
func (r *round) dropSpentTickets(ctx context.Context) (dropped bool) {
	q := r.quorum
	if r.yes == 0 || len(r.errs) == 0 || !slices.ContainsFunc(r.others, ticket.Holds) {
		return false
	}
	keys := r.proposal.Keys
	// Read the Passed key in place of the counter. snapshot.Counter is then the highest fence that
	// any node has passed on.
	keys.Counter = keys.Passed()
	snapshot := q.Inspect(ctx, []backend.Keys{keys})[0].Reply
	var wg sync.WaitGroup
	defer wg.Wait()
	for i, n := range snapshot.Nodes {
		if lock := n.Reply.LockInfo; ticket.Holds(lock) && lock.FenceID <= snapshot.Counter {
			dropped = true
			// Delete the ticket's lock by replacing it with one that expires in a millisecond.
			req := backend.ForceRequest{Owner: r.proposal.Owner, TTL: time.Millisecond, FenceID: lock.FenceID}
			wg.Go(func() { _, _ = q.nodes[i].Voter.Force(ctx, req) })
		}
	}
	return dropped
}
