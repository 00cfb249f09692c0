package redisnode

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// minHedgeDelay is a lower bound on how long Renew waits before it also tries a new connection. The
// wait scales with the TTL, so a short lease would otherwise dial on every hiccup.
const minHedgeDelay = 100 * time.Millisecond

var errPoolSilent = errors.New("no reply through the client's connection pool")

type statusResults = []backend.Result[backend.Status]

// Renew implements [backend.Locks]. If no reply comes through the connection pool in time, Renew
// also sends the renewals on a new connection. The pool may be exhausted by the application, or
// full of dead connections that each take a timeout to detect.
func (n *Node) Renew(ctx context.Context, reqs []backend.RenewRequest) []backend.Result[backend.Status] {
	if len(reqs) == 0 {
		return nil
	}
	reqs = slices.Clone(reqs) // the goroutines below may outlive this call
	results := backend.FailAll[backend.Status](len(reqs), backend.NoReply(errPoolSilent))
	pooled := make(chan statusResults, 1)
	go func(done chan<- statusResults) { done <- execEach(ctx, n, reqs, renewCommand, parseRenewed) }(pooled)
	select {
	case results = <-pooled:
		pooled = nil
		if !isTimeout(results[0].Err) || ctx.Err() != nil {
			return results
		}
	case <-time.After(min(n.timeouts.Command, max(reqs[0].TTL/6, minHedgeDelay))):
	}

	n.rediscover()
	direct := make(chan statusResults, 1)
	go func(done chan<- statusResults) { done <- n.renewDirectly(ctx, reqs) }(direct)
	for pooled != nil || direct != nil {
		select {
		case results = <-pooled:
			pooled = nil
			if results[0].Err == nil {
				return results
			}
		case second := <-direct:
			direct = nil
			// Trust only successes. The direct connection may lead to the wrong server, which would
			// report a valid lock as lost.
			if copyRenewed(results, second) {
				return results
			}
		case <-ctx.Done():
			return results
		}
	}
	return results
}

// copyRenewed copies the Renewed results from src to dst, and reports whether there were any.
func copyRenewed(dst, src statusResults) (copied bool) {
	for i, r := range src {
		if r.Reply == backend.Renewed {
			dst[i] = r
			copied = true
		}
	}
	return copied
}

// renewDirectly renews on a new connection outside the pool, or returns nil if the client does not
// allow one.
func (n *Node) renewDirectly(ctx context.Context, reqs []backend.RenewRequest) statusResults {
	primary, err := n.PrimaryFor(ctx, reqs[0].Keys.Lock)
	c, ok := primary.(*redis.Client)
	if err != nil || !ok || c.Options().MaxActiveConns > 0 {
		return nil
	}
	direct := newDirectClient(c, n.timeouts.Command)
	// Do not keep the connection: after a failover, it would still lead to the old primary.
	defer func() { _ = direct.Close() }()
	if n.sentinel != nil {
		direct.AddHook(dialWrapper(n.sentinel.wrap))
	}
	node := &Node{rdb: direct, cloned: true, timeouts: n.timeouts}
	h := n.currentHooks()
	switch keys := h.knownKeys(); {
	case n.cloned:
		node.hooks.Store(&hookState{appHooks: h.appHooks, keys: h.keys})
	case keys.rewrites && !keys.opaque: // the new client lacks the Cluster's or Ring's hooks, so rewrite the keys here
		return execEach(ctx, node, reqs, func(r backend.RenewRequest) command { return keys.withActualKeys(renewCommand(r)) }, parseRenewed)
	default:
		node.hooks.Store(newHookState(c))
	}
	borrowHooks(direct, c)
	return execEach(ctx, node, reqs, renewCommand, parseRenewed)
}
