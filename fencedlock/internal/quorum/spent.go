package quorum

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/ticket"
)

// dropSpentTickets is for a round that a ticket on a minority has kept from its majority. A node that
// missed the ticket's receiver keeps it for up to a day. If another node has passed that ticket or a later
// one on, dropSpentTickets removes it, and returns true.
func (r *round) dropSpentTickets(ctx context.Context) (dropped bool) {
	q := r.quorum
	if r.yes == 0 || len(r.errs) == 0 || !slices.ContainsFunc(r.others, ticket.Holds) {
		return false
	}
	keys := r.proposal.Keys
	keys.Counter = keys.Passed() // Inspect returns the highest of all nodes
	snapshot := q.Inspect(ctx, []backend.Keys{keys})[0].Reply
	var wg sync.WaitGroup
	defer wg.Wait()
	for i, n := range snapshot.Nodes {
		if lock := n.Reply.LockInfo; ticket.Holds(lock) && lock.FenceID <= snapshot.Counter {
			dropped = true
			// The forced lock expires at once, so nothing has to withdraw it.
			req := backend.ForceRequest{Owner: r.proposal.Owner, TTL: time.Millisecond, FenceID: lock.FenceID}
			wg.Go(func() { _, _ = q.nodes[i].Voter.Force(ctx, req) })
		}
	}
	return dropped
}
