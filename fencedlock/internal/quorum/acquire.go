package quorum

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
)

const (
	// ReservedFences is how many further fences a waiter reserves for its process.
	ReservedFences = 7
	// maxRounds bounds the proposals of one Acquire.
	maxRounds = 8
	// minPause and maxPause bound the pause after a split vote. Longer ones find fewer
	// winners among distant nodes.
	minPause = 200 * time.Microsecond
	maxPause = 50 * time.Millisecond
)

var errOvertaken = &backend.TransientError{Err: fmt.Errorf("overtaken by others in each of %d rounds", maxRounds)}

var proposeOp = operation[backend.ProposeRequest, backend.AcquireReply]{
	begin: func(n *node, req backend.ProposeRequest) { ballotOf(req.Owner).beginWrite(n.index) },
	send: func(ctx context.Context, n *node, reqs []backend.ProposeRequest) []backend.Result[backend.AcquireReply] {
		req := reqs[0]
		reply, err := n.propose(ctx, req)
		n.finishWrite(req.Owner, req.TTL, req.LastID, reply.Status, err)
		return single(reply, err)
	},
}

// Acquire implements [backend.Backend]. It proposes one fence to all nodes. A node accepts if
// the lock is free and the fence is above all that it accepted before. Two majorities share a
// node, so a fence that a majority accepted is unique. After a refusal Acquire proposes a
// higher fence, and counts from zero.
func (q *Quorum) Acquire(ctx context.Context, req backend.AcquireRequest) (backend.AcquireReply, error) {
	for number := 1; ; number++ {
		r := q.newRound(req)
		reply, err := r.run(ctx)
		more := number < maxRounds
		switch reply.Status {
		case backend.Granted:
			r.ballot.setWon(r.req.LastID)
			q.withdraw(req.Owner, req.TTL, r.req.FenceID-1) // so that those nodes can be repaired
			q.counters.update(req.Keys.Counter, r.req.LastID, r.behind > 0)
			return reply, nil
		case backend.Behind:
			q.counters.update(req.Keys.Counter, r.ballot.highestSeen(), true)
			if more {
				continue
			}
			err = errOvertaken
		case backend.Held:
			if more && r.leads() && r.pause(ctx, number) {
				continue
			}
			q.withdraw(req.Owner, req.TTL, r.req.LastID)
			if more && r.split() && r.pause(ctx, number+1) {
				continue // the others may have withdrawn too
			}
			return reply, nil
		default:
		}
		// Others may reach more nodes. But an owner that replaces its fence has a lock to lose.
		if req.MinFence == 0 {
			q.withdraw(req.Owner, req.TTL, r.req.LastID)
		}
		if number > 1 { // an earlier round may have left votes
			err = backend.MarkApplied(err)
		}
		return backend.AcquireReply{}, err
	}
}

// round is the poll of one proposal.
type round struct {
	tally
	req    backend.ProposeRequest
	ballot *ballot
	sentAt clock.Instant
	took   time.Duration
	behind int
	others []backend.LockInfo
}

func (q *Quorum) newRound(req backend.AcquireRequest) *round {
	r := &round{tally: tally{quorum: q}, ballot: ballotOf(req.Owner), sentAt: q.config.Clock()}
	var reserve int64
	if req.Entry != nil {
		reserve = ReservedFences
	}
	id := r.ballot.nextProposal(max(r.sentAt.Proposal(), req.Proposal, req.MinFence, q.counters.get(req.Keys.Counter)+1), reserve)
	r.req = backend.ProposeRequest{Owner: req.Owner, TTL: req.TTL, FenceID: id, LastID: id + reserve}
	return r
}

func (r *round) run(ctx context.Context) (backend.AcquireReply, error) {
	if r.req.LastID >= backend.MaxFence {
		return backend.AcquireReply{}, backend.ErrFenceOverflow
	}
	result := proposeOp.broadcast(ctx, r.quorum, r.quorum.nodeTimeout(r.req.TTL), r.req).collect(ctx, r)[0]
	r.took = r.quorum.now() - r.sentAt.Mono
	return result.Reply, result.Err
}

func (r *round) add(n *node, result backend.Result[backend.AcquireReply]) {
	reply := result.Reply
	id := max(reply.Grant.FenceID, reply.Current.FenceID, reply.Counter)
	if id > backend.MaxFence-2*ReservedFences { // no proposal could follow it
		r.fail(n, backend.BadCounter(r.req.Keys))
		return
	}
	r.ballot.observe(id)
	r.count(n, reply.Status, result.Err)
	switch reply.Status {
	case backend.Granted:
		r.maybeApplied = true
	case backend.Behind:
		r.behind++
	case backend.Held:
		r.others = append(r.others, reply.Current)
	default:
	}
}

func (r *round) decide(pending int) (result backend.Result[backend.AcquireReply], ok bool) {
	q := r.quorum
	top, topVotes := mostCommon(r.others)
	voted := r.yes + r.behind + len(r.others)
	mustRetry := r.behind > 0 && voted >= q.majority && (r.behind > q.Tolerance() || pending <= q.Tolerance())
	switch {
	case r.yes >= q.majority:
		grant := backend.Grant{FenceID: r.req.FenceID, Reserved: int(r.req.LastID - r.req.FenceID)}
		result.Reply = backend.AcquireReply{Status: backend.Granted, Grant: grant, SentAt: r.sentAt}
	case pending > 0 && topVotes < q.majority && !mustRetry:
		return result, false
	case voted < q.majority:
		result.Err = r.failure()
	case r.behind > 0 && len(r.others) <= q.Tolerance() && topVotes < q.majority:
		result.Reply.Status = backend.Behind
	default: // held, or a split vote
		slices.SortFunc(r.others, compareTTLs)
		top.TTL = r.others[max(len(r.others)-q.Tolerance()-1, 0)].TTL // until a majority is free
		result.Reply = backend.AcquireReply{Status: backend.Held, Current: top}
	}
	return result, true
}

// split reports whether nobody is known to have the lock.
func (r *round) split() bool {
	_, votes := mostCommon(r.others)
	return votes < r.quorum.toKeep
}

// leads decides who keeps their votes in a split: the caller with the most, then the first
// by compareLocks, then chance. All see the same split, so normally all but one withdraw.
func (r *round) leads() bool {
	other, votes := mostCommon(r.others)
	order := cmp.Or(cmp.Compare(votes, r.yes), compareLocks(backend.LockInfo{FenceID: r.req.FenceID, Label: r.req.Label}, other))
	return order < 0 || order == 0 && rand.N(2) == 0
}

// pause gives the others some round trips to withdraw. It returns false if ctx leaves no
// time for another round.
func (r *round) pause(ctx context.Context, number int) bool {
	d := min(max(r.took, minPause)<<min(number, 6), maxPause)
	d = d/2 + retry.Jitter(d/2)
	if end, ok := ctx.Deadline(); ok && time.Until(end) < d+max(d, r.took) {
		return false
	}
	return retry.Sleep(d, ctx.Done(), r.quorum.tasks.Done())
}
