package quorum

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/ticket"
)

// dropSpentTickets deletes locks left over from finished hand-overs, which can keep us from winning
// a majority. It reports whether it found any.
//
// While a lock is handed from one process to another, a placeholder (the ticket) holds it. A node
// that is down when the hand-over finishes keeps that placeholder for up to a day.
func (r *round) dropSpentTickets(ctx context.Context) (dropped bool) {
	q := r.quorum
	if r.yes == 0 || len(r.errs) == 0 || !slices.ContainsFunc(r.others, ticket.Holds) {
		return false
	}
	keys := r.proposal.Keys
	// A ticket is used up if any node has handed over its fence, or a later one. Each node records
	// its highest such fence under keys.Passed. To get the maximum over all nodes, have Inspect
	// read that key in place of the fence counter.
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
