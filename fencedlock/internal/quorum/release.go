package quorum

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
	"github.com/fenced-go/fenced/internal/retry"
)

// KeepAttempts limits the attempts to replicate a lock that must outlast its release
// (ReleaseRequest.KeepFor) to a node that lacks it. With backoff, they take one to two seconds.
const KeepAttempts = 6

var releaseOp = operation[backend.ReleaseRequest, backend.Status]{
	relevant: func(n *node, req backend.ReleaseRequest) bool {
		return req.Foreign || ballotOf(req.Owner).needsRelease(n.index)
	},
	begin: func(n *node, req backend.ReleaseRequest) { ballotOf(req.Owner).beginRelease(n.index) },
	skipped: func(n *node, req backend.ReleaseRequest) {
		ballotOf(req.Owner).skipRelease(n.index)
		n.withdrawer.add(req.Owner, max(req.TTL, req.KeepFor), undo{upTo: backend.AllFences, recheck: true})
	},
	send: func(ctx context.Context, n *node, reqs []backend.ReleaseRequest) []backend.Result[backend.Status] {
		results := n.Voter.Release(ctx, reqs)
		for i, req := range reqs {
			if u, needed := ballotOf(req.Owner).finishRelease(n.index, results[i]); needed {
				n.withdrawer.add(req.Owner, max(req.TTL, req.KeepFor), u)
			}
		}
		return results
	},
}

// Release implements [backend.Locks].
func (q *Quorum) Release(ctx context.Context, reqs []backend.ReleaseRequest) []backend.Result[backend.Status] {
	polls := make([]poll[backend.Status], len(reqs))
	for i, req := range reqs {
		var keepUntil time.Duration
		if req.KeepFor > 0 {
			keepUntil = q.now() + req.KeepFor
		}
		granted, _ := ballotOf(req.Owner).highestGranted()
		ballotOf(req.Owner).announceRelease()
		polls[i] = &releasePoll{tally{quorum: q, yes: ballotOf(req.Owner).voidAll(keepUntil)}, granted > 0 || req.Foreign}
	}
	rs := releaseOp.broadcast(ctx, q, q.Timeouts().Request(), reqs...)
	results := rs.collect(ctx, polls...)
	// With KeepFor, the resource must stay locked for a while, even if a node restarts. So copy the
	// lock to the nodes that lack it.
	var kept []backend.LockRef
	for i, req := range reqs {
		if req.KeepFor > 0 && results[i].Reply == backend.Released {
			kept = append(kept, req.LockRef)
		}
	}
	if len(kept) > 0 {
		rs.visit(func(r response[backend.Status]) {
			for _, ref := range kept {
				if !ballotOf(ref.Owner).isReleased(r.node.index) {
					q.tasks.Go(func() { r.node.copyKeptLock(ctx, ref) })
				}
			}
		})
	}
	return results
}

type releasePoll struct {
	tally
	wasGranted bool
}

// decide combines the nodes' replies to a release. It replies Released if we still held the lock,
// and Absent or Taken if we did not.
func (p *releasePoll) decide(pending int) (result backend.Result[backend.Status], ok bool) {
	switch q := p.quorum; {
	case p.yes >= q.majority:
		result.Reply = backend.Released
	case !p.wasGranted && pending+len(p.errs) <= q.Tolerance():
		// We never won the lock. Do not wait for the remaining nodes: they are too few for our
		// leftovers there to block another caller.
		result.Reply = backend.Absent
	case pending > 0:
		return result, false
	case len(p.errs) > q.Tolerance():
		// So many nodes failed that our lock on them could still block the next holder.
		result.Err = backend.MarkMaybeApplied(p.failure()) // the release is retried in the background
	// An error does not prove that the lock was lost, so assume that the failed nodes still had it.
	case p.yes+len(p.errs) >= q.toKeep:
		result.Reply = backend.Released
	default:
		result.Reply = p.lossStatus()
	}
	return result, true
}

// copyKeptLock copies a lock to n, so that the lock survives another node's restart. It is called
// after a release with KeepFor, which leaves the resource locked for a while.
func (n *node) copyKeptLock(ctx context.Context, ref backend.LockRef) {
	b := ballotOf(ref.Owner)
	req := backend.RepairRequest{LockRef: ref, Kept: true}
	req.LastID, _ = b.highestGranted()
	// Retry, because n may be unresponsive, or still have another caller's leftover lock.
	for attempt := 1; ; attempt++ {
		now := n.quorum.now()
		if req.TTL = b.keepRemaining(now); b.isReleased(n.index) || req.TTL < time.Millisecond {
			return
		}
		result := backend.Result[backend.Status]{Err: errSkipped}
		if n.breaker.allow(now, false) {
			result = track(ctx, n, false, func() []backend.Result[backend.Status] {
				ctx, cancel := deadline.Detach(ctx, n.quorum.Timeouts().Request())
				defer cancel()
				return n.Voter.Repair(ctx, []backend.RepairRequest{req})
			})[0]
		}
		switch {
		case result.Reply == backend.Renewed:
			b.setReleased(n.index)
			return
		case attempt == KeepAttempts, result.Err != nil && n.quorum.tasks.Stopped():
			return
		}
		retry.Sleep(retry.Backoff(attempt), nil, nil)
	}
}
