package quorum

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
)

// operation says how to send one kind of request to a node. Only send is required.
type operation[Request, Reply any] struct {
	// relevant reports whether to send req to n. If not, n's result for req is the zero value.
	relevant func(n *node, req Request) bool
	// bypassBreaker says that the requests go to a node even if its breaker is open.
	bypassBreaker func(n *node, reqs []Request) bool
	// begin runs before broadcast returns, for each request that will be sent.
	begin func(n *node, req Request)
	// skipped runs for each request that is not sent because the node's breaker is open.
	skipped func(n *node, req Request)
	send    func(ctx context.Context, n *node, reqs []Request) []backend.Result[Reply]
	// urgent is set for operations whose delay would block other callers. Once a majority has
	// answered, an urgent operation does not wait for nodes that left their previous request
	// unanswered.
	urgent bool
}

// response has one node's result for each request.
type response[Reply any] struct {
	node    *node
	results []backend.Result[Reply]
}

// responses receives the nodes' responses to one broadcast. The channel is buffered, so it need not
// be drained.
type responses[Reply any] struct {
	quorum   *Quorum
	incoming chan response[Reply]
	received []response[Reply]
	urgent   bool
}

// nodeTimeout returns how long one node may take to answer. Waiting uses up the lock's lease, so
// the request timeout is normally capped at ttl/5.
func (q *Quorum) nodeTimeout(ttl time.Duration) time.Duration {
	// Enforce a minimum. Otherwise one lock with a tiny TTL could time out on a healthy node, and
	// trip that node's circuit breaker for all locks.
	return min(q.Timeouts().Request(), max(ttl/5, min(q.config.TTL/5, q.Timeouts().Command), time.Millisecond))
}

// broadcast sends reqs to all nodes at once. Canceling ctx does not cancel the requests: a late
// reply may show that a node has granted a lock, which must then be cleaned up.
func (op *operation[Request, Reply]) broadcast(ctx context.Context, q *Quorum, timeout time.Duration, reqs ...Request) *responses[Reply] {
	limit := timeout
	if end, ok := ctx.Deadline(); ok {
		// Time out before ctx does, to leave time for deciding without the unresponsive nodes.
		limit = min(timeout, time.Until(end)*9/10)
	}
	shortened := limit < timeout
	end := time.Now().Add(limit)
	force := q.tooFewHealthy()
	all := slices.Clone(reqs)
	incoming := make(chan response[Reply], len(q.nodes))
	for _, n := range q.nodes {
		subset, omitted := op.filter(n, all)
		insist := op.bypassBreaker != nil && op.bypassBreaker(n, subset)
		switch {
		case len(subset) == 0:
			incoming <- newResponse[Reply](n, nil, omitted)
		case !n.breaker.allow(q.now(), force || insist):
			forEach(n, subset, op.skipped)
			n.withdrawer.start()
			incoming <- newResponse(n, backend.FailAll[Reply](len(subset), errSkipped), omitted)
		default:
			forEach(n, subset, op.begin)
			q.tasks.Go(func() {
				ctx, cancel := deadline.DetachUntil(ctx, end)
				defer cancel()
				results := track(ctx, n, shortened, func() []backend.Result[Reply] { return op.send(ctx, n, subset) })
				incoming <- newResponse(n, results, omitted)
			})
		}
	}
	return &responses[Reply]{quorum: q, urgent: op.urgent, incoming: incoming, received: make([]response[Reply], 0, len(q.nodes))}
}

// filter returns the requests to send to n, and the indexes of the omitted requests.
func (op *operation[Request, Reply]) filter(n *node, reqs []Request) (subset []Request, omitted []int) {
	if op.relevant == nil {
		return reqs, nil
	}
	for i, req := range reqs {
		if op.relevant(n, req) {
			subset = append(subset, req)
		} else {
			omitted = append(omitted, i)
		}
	}
	return subset, omitted
}

func newResponse[Reply any](n *node, results []backend.Result[Reply], omitted []int) response[Reply] {
	for _, i := range omitted {
		results = slices.Insert(results, i, backend.Result[Reply]{})
	}
	return response[Reply]{n, results}
}

func forEach[Request any](n *node, reqs []Request, f func(*node, Request)) {
	if f == nil {
		return
	}
	for _, req := range reqs {
		f(n, req)
	}
}

// tooFewHealthy reports whether the healthy nodes are fewer than a majority.
func (q *Quorum) tooFewHealthy() bool {
	healthy := 0
	now := q.now()
	for _, n := range q.nodes {
		if n.breaker.healthy(now) && !n.refusing.Load() {
			healthy++
		}
	}
	return healthy < q.majority
}

func (rs *responses[Reply]) pending() int { return cap(rs.incoming) - len(rs.received) }

// silent returns the nodes whose response has not been received.
func (rs *responses[Reply]) silent() []*node {
	return slices.DeleteFunc(slices.Clone(rs.quorum.nodes), func(n *node) bool {
		return slices.ContainsFunc(rs.received, func(r response[Reply]) bool { return r.node == n })
	})
}

var errStraggler = backend.NoReply(errors.New("no reply in time after a majority had answered"))

// collect counts the nodes' responses until every request has a result. polls has one vote counter
// per request. Once a majority has answered, collect waits at most Timeouts.Command for the
// remaining nodes.
func (rs *responses[Reply]) collect(ctx context.Context, polls ...poll[Reply]) []backend.Result[Reply] {
	results := make([]backend.Result[Reply], len(polls))
	decided := make([]bool, len(polls))
	pending := rs.pending()
	answered := 0
	feed := func(r response[Reply]) {
		pending--
		for i, p := range polls {
			if !decided[i] {
				p.add(r.node, r.results[i])
				results[i], decided[i] = p.decide(pending)
			}
		}
	}
	giveUp := func() {
		for _, n := range rs.silent() {
			feed(response[Reply]{n, backend.FailAll[Reply](len(polls), errStraggler)})
		}
	}
	var grace <-chan time.Time
	for slices.Contains(decided, false) {
		if answered >= rs.quorum.majority {
			if rs.urgent && len(rs.incoming) == 0 && !slices.ContainsFunc(rs.silent(), func(n *node) bool { return !n.breaker.failing() }) {
				giveUp()
				break
			}
			if grace == nil {
				grace = time.After(rs.quorum.Timeouts().Command)
			}
		}
		select {
		case r := <-rs.incoming:
			rs.received = append(rs.received, r)
			feed(r)
			if r.results[0].Err == nil {
				answered++
			}
		case <-grace:
			giveUp()
		case <-ctx.Done():
			for i := range results {
				if !decided[i] {
					results[i] = backend.Result[Reply]{Err: backend.NoReply(ctx.Err())}
				}
			}
			return results
		}
	}
	return results
}

// visit calls f for every node's response: at once for those already received, and on a background
// goroutine for the rest.
func (rs *responses[Reply]) visit(f func(response[Reply])) {
	for _, r := range rs.received {
		f(r)
	}
	if pending := rs.pending(); pending > 0 {
		rs.quorum.tasks.Go(func() {
			for range pending {
				f(<-rs.incoming)
			}
		})
	}
}
