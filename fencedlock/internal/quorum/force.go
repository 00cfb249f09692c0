package quorum

import (
	"context"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

var forceOp = operation[backend.ForceRequest, backend.AcquireReply]{
	// Ask slow nodes too. If only a bare majority has the lock, we need every one of those nodes.
	bypassBreaker: func(n *node, _ []backend.ForceRequest) bool { return !n.breaker.failing() },
	begin:         func(n *node, req backend.ForceRequest) { ballotOf(req.Owner).beginWrite(n.index) },
	send: func(ctx context.Context, n *node, reqs []backend.ForceRequest) []backend.Result[backend.AcquireReply] {
		req := reqs[0]
		reply, err := n.Voter.Force(ctx, req)
		n.finishWrite(req.Owner, req.TTL, req.FenceID, reply.Status, err)
		return single(reply, err)
	},
}

// Force implements [backend.Locks].
func (q *Quorum) Force(ctx context.Context, req backend.ForceRequest) (backend.AcquireReply, error) {
	result := forceOp.broadcast(ctx, q, q.Timeouts().Request(), req).collect(ctx, &forcePoll{quorum: q})[0]
	if result.Reply.Status == backend.Granted {
		result.Reply.Grant.FenceID = req.FenceID
	} else if result.Err == nil {
		q.withdraw(req.Owner, req.TTL, req.FenceID)
	}
	return result.Reply, result.Err
}

type forcePoll struct {
	tally
	others []backend.LockInfo
}

func (p *forcePoll) add(n *node, result backend.Result[backend.AcquireReply]) {
	p.count(n, result.Reply.Status, result.Err)
	if result.Reply.Status == backend.Held {
		p.others = append(p.others, result.Reply.Current)
	}
}

// decide replies Granted if enough nodes gave us the lock, Held if a different holder has acquired
// it meanwhile, and Absent if it is free. A lock on only a few nodes may be a leftover, and does
// not count as Held.
func (p *forcePoll) decide(pending int) (result backend.Result[backend.AcquireReply], ok bool) {
	other, votes := mostCommon(p.others)
	switch need := p.quorum.toKeep; {
	case p.yes >= need:
		result.Reply.Status = backend.Granted
	case p.gone() && votes >= need:
		result.Reply = backend.AcquireReply{Status: backend.Held, Current: other}
	case p.gone() && votes+pending+len(p.errs) < need:
		result.Reply.Status = backend.Absent
	case pending > 0:
		return result, false
	default:
		result.Err = p.failure()
	}
	return result, true
}

var wasForcedOp = operation[backend.LockRef, backend.Status]{
	send: func(ctx context.Context, n *node, locks []backend.LockRef) []backend.Result[backend.Status] {
		return n.Voter.WasForced(ctx, locks)
	},
}

// WasForced implements [backend.Locks]. It replies Forced if any node does.
func (q *Quorum) WasForced(ctx context.Context, locks []backend.LockRef) []backend.Result[backend.Status] {
	polls := make([]poll[backend.Status], len(locks))
	for i := range polls {
		polls[i] = &wasForcedPoll{tally{quorum: q}}
	}
	return wasForcedOp.broadcast(ctx, q, q.Timeouts().Request(), locks...).collect(ctx, polls...)
}

type wasForcedPoll struct{ tally }

func (p *wasForcedPoll) decide(pending int) (result backend.Result[backend.Status], ok bool) {
	switch {
	case p.yes > 0:
		result.Reply = backend.Forced
	case pending > 0:
		return result, false
	case p.absent+p.taken > 0:
		result.Reply = backend.Absent
	default:
		result.Err = p.failure()
	}
	return result, true
}
