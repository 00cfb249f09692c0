package quorum

import (
	"context"
	"errors"
	"slices"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

type inspectOperation = operation[backend.Keys, backend.Snapshot]

var inspectOp = inspectOperation{
	send: func(ctx context.Context, n *node, keys []backend.Keys) []backend.Result[backend.Snapshot] {
		return n.Voter.Inspect(ctx, keys)
	},
}

// inspectWithSlowNodesOp bypasses the breaker of nodes that are slow, but have not failed.
var inspectWithSlowNodesOp = inspectOperation{
	send:          inspectOp.send,
	bypassBreaker: func(n *node, _ []backend.Keys) bool { return !n.breaker.failing() },
}

// Inspect implements [backend.Locks]. It waits for all nodes that it asks.
func (q *Quorum) Inspect(ctx context.Context, keys []backend.Keys) []backend.Result[backend.Snapshot] {
	results := q.inspect(ctx, &inspectOp, keys)
	if slices.ContainsFunc(results, mayBeHeldAtSkippedNode) {
		return q.inspect(ctx, &inspectWithSlowNodesOp, keys)
	}
	return results
}

// mayBeHeldAtSkippedNode reports whether a resource that looks free may in fact be held: some node
// has a lock, and another node was not asked.
func mayBeHeldAtSkippedNode(result backend.Result[backend.Snapshot]) bool {
	nodes := result.Reply.Nodes
	seen := slices.ContainsFunc(nodes, func(n backend.NodeSnapshot) bool { return n.Reply.Held })
	skipped := slices.ContainsFunc(nodes, func(n backend.NodeSnapshot) bool { return errors.Is(n.Err, errSkipped) })
	return !result.Reply.Held && seen && skipped
}

func (q *Quorum) inspect(ctx context.Context, op *inspectOperation, keys []backend.Keys) []backend.Result[backend.Snapshot] {
	polls := make([]poll[backend.Snapshot], len(keys))
	for i := range polls {
		polls[i] = &inspectPoll{quorum: q, nodes: make([]backend.NodeSnapshot, len(q.nodes))}
	}
	return op.broadcast(ctx, q, q.Timeouts().Request(), keys...).collect(ctx, polls...)
}

type inspectPoll struct {
	tally
	nodes []backend.NodeSnapshot
}

func (p *inspectPoll) add(n *node, result backend.Result[backend.Snapshot]) {
	p.nodes[n.index] = backend.NodeSnapshot{Addr: n.Addr, Result: result}
	if result.Err != nil {
		p.fail(n, result.Err)
	}
}

func (p *inspectPoll) decide(pending int) (result backend.Result[backend.Snapshot], ok bool) {
	switch {
	case pending > 0:
		return result, false
	case len(p.errs) > p.quorum.Tolerance():
		result.Err = p.failure()
	default:
		result.Reply = mergeSnapshots(p.nodes, p.quorum.toKeep)
	}
	return result, true
}

// mergeSnapshots combines the nodes' views of a resource. The parameter need is how many nodes must
// have the same lock for it to count as held.
func mergeSnapshots(nodes []backend.NodeSnapshot, need int) backend.Snapshot {
	s := backend.Snapshot{Nodes: nodes}
	var locks []backend.LockInfo
	for _, n := range nodes {
		s.Counter = max(s.Counter, n.Reply.Counter)
		if n.Reply.Held {
			locks = append(locks, n.Reply.LockInfo)
		}
	}
	if top, votes := mostCommon(locks); votes >= need {
		locks = slices.DeleteFunc(locks, func(l backend.LockInfo) bool { return compareLocks(l, top) != 0 })
		slices.SortFunc(locks, compareTTLs)
		// The nodes' copies expire one by one. Report the time until too few are left.
		top.TTL = locks[votes-need].TTL
		s.Held = true
		s.LockInfo = top
	}
	return s
}

// Scan implements [backend.Locks]. It ignores failed nodes, unless they are so many that a lock
// could be held on them alone.
func (q *Quorum) Scan(ctx context.Context, pattern string, yield func(keys []string) bool) error {
	t := tally{quorum: q}
	for _, n := range q.nodes {
		more := true
		err := n.Voter.Scan(ctx, pattern, func(keys []string) bool {
			more = yield(keys)
			return more
		})
		if !more {
			return nil
		}
		if err != nil {
			t.fail(n, err)
		}
		if len(t.errs) >= q.toKeep {
			return t.failure()
		}
	}
	return nil
}

// DependsOnContext implements [backend.Locks]. The first node that answers decides.
func (q *Quorum) DependsOnContext(ctx context.Context, key string) (bool, error) {
	results := make(chan backend.Result[bool], len(q.nodes))
	for _, n := range q.nodes {
		q.tasks.Go(func() {
			depends, err := n.Voter.DependsOnContext(ctx, key)
			results <- backend.Result[bool]{Reply: depends, Err: err}
		})
	}
	var failure error
	for range q.nodes {
		result := <-results
		if result.Err == nil {
			return result.Reply, nil
		}
		// Return a transient error if any node gave one. A single node's answer is enough, so a
		// retry can succeed even if the other nodes fail permanently.
		if !backend.IsTransient(failure) {
			failure = result.Err
		}
	}
	return false, failure
}
