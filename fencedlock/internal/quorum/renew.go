package quorum

import (
	"context"
	"errors"
	"slices"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
)

type renewOperation = operation[backend.RenewRequest, backend.Status]

var renewOp = renewOperation{
	send: func(ctx context.Context, n *node, reqs []backend.RenewRequest) []backend.Result[backend.Status] {
		return n.Voter.Renew(ctx, reqs)
	},
}

// renewWithSlowNodesOp retries a failed renewal, and includes slow nodes that the circuit breaker
// skipped.
var renewWithSlowNodesOp = renewOperation{
	send: renewOp.send,
	bypassBreaker: func(n *node, reqs []backend.RenewRequest) bool {
		patience := n.quorum.Timeouts().Command
		for _, req := range reqs {
			patience = min(patience, req.TTL/3)
		}
		// Skip a node that hangs, because waiting for it would delay other leases' renewals.
		return !n.breaker.frozen(n.quorum.now(), patience)
	},
}

// Renew implements [backend.Locks]. It also copies renewed locks to the nodes that lack them. A
// node may forget its locks in a restart, so without the copies, a rolling restart could end a
// long-held lock.
func (q *Quorum) Renew(ctx context.Context, reqs []backend.RenewRequest) []backend.Result[backend.Status] {
	results := q.renew(ctx, &renewOp, reqs)
	var indexes []int
	var again []backend.RenewRequest
	for i, result := range results {
		if failedWithSkippedNode(result) {
			indexes = append(indexes, i)
			again = append(again, reqs[i])
		}
	}
	if len(again) == 0 {
		return results
	}
	for i, result := range q.renew(ctx, &renewWithSlowNodesOp, again) {
		results[indexes[i]] = result
	}
	return results
}

// failedWithSkippedNode reports whether a request has failed without asking all nodes.
func failedWithSkippedNode(result backend.Result[backend.Status]) bool {
	failure, ok := errors.AsType[*backend.QuorumError](result.Err)
	return ok && slices.ContainsFunc(failure.Nodes, func(n backend.NodeError) bool { return errors.Is(n.Err, errSkipped) })
}

func (q *Quorum) renew(ctx context.Context, op *renewOperation, reqs []backend.RenewRequest) []backend.Result[backend.Status] {
	timeout := q.Timeouts().Request()
	polls := make([]poll[backend.Status], len(reqs))
	for i, req := range reqs {
		polls[i] = &renewPoll{quorum: q, onRenewed: req.OnRenewed}
		timeout = min(timeout, q.nodeTimeout(req.TTL))
	}
	rs := op.broadcast(ctx, q, timeout, reqs...)
	results := rs.collect(ctx, polls...)
	// The callback of visit can run after Renew has returned, so it works on copies.
	reqs = slices.Clone(reqs)
	decided := slices.Clone(results)
	rs.visit(func(r response[backend.Status]) {
		var repairs []backend.RepairRequest
		for i, req := range reqs {
			if decided[i].Reply != backend.Renewed || r.results[i].Reply != backend.Absent {
				continue
			}
			if lastID, held := ballotOf(req.Owner).highestGranted(); held {
				repairs = append(repairs, backend.RepairRequest{LockRef: req.LockRef, TTL: req.TTL, LastID: lastID})
			}
		}
		// The new copies count toward the majority only from the next renewal on.
		r.node.repair(ctx, repairs)
	})
	q.registerIfDue()
	return results
}

type renewPoll struct {
	tally
	onRenewed func() // may be nil
}

func (p *renewPoll) decide(pending int) (result backend.Result[backend.Status], ok bool) {
	switch {
	case p.yes >= p.quorum.toKeep:
		result.Reply = backend.Renewed
		if p.onRenewed != nil {
			p.onRenewed()
		}
	case p.gone():
		result.Reply = p.lossStatus()
	case pending > 0:
		return result, false
	default:
		result.Err = p.failure()
	}
	return result, true
}

// repair copies held locks to n in the background. That issues no fence, so it is safe even if n
// has just restarted and cannot vote yet.
func (n *node) repair(ctx context.Context, reqs []backend.RepairRequest) {
	if len(reqs) == 0 || n.duplicate.Load() != nil || !n.breaker.allow(n.quorum.now(), false) {
		return
	}
	for _, req := range reqs {
		ballotOf(req.Owner).beginWrite(n.index)
	}
	n.quorum.tasks.Go(func() {
		track(ctx, n, false, func() []backend.Result[backend.Status] {
			ctx, cancel := deadline.Detach(ctx, n.quorum.nodeTimeout(reqs[0].TTL))
			defer cancel()
			results := n.Voter.Repair(ctx, reqs)
			for i, req := range reqs {
				n.finishWrite(req.Owner, req.TTL, req.LastID, results[i].Reply, results[i].Err)
			}
			return results
		})
	})
}
