// Package redisnode implements the backend on one Redis deployment: a server, a Sentinel
// group, a Cluster or a Ring. Each operation is a Lua script in the folder scripts.
package redisnode

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// Node is a [backend.Backend] on one go-redis client.
type Node struct {
	rdb redis.UniversalClient
	// cloned says that rdb came from cloneClient: it honors deadlines and never retries.
	cloned bool
	// source is the application's client, which currentHooks watches for newly added hooks. It is
	// nil in the short-lived Node that renewDirectly creates.
	source      redis.UniversalClient
	hooks       atomic.Pointer[hookState]
	sentinel    *sentinelGuard // nil unless rdb is a failover client
	timeouts    backend.Timeouts
	durability  Durability
	rediscovery rediscovery

	healthy   atomic.Bool // the last command had no transient error, so the next is unlikely to dial
	loggedIn  atomic.Bool // some command succeeded, so a Cluster client has its slot map
	unsharded atomic.Bool // the servers refuse sharded Pub/Sub

	batcher      atomic.Pointer[batcher] // used if rdb is a *redis.Client
	nodeBatchers sync.Map                // used for a Cluster: node address to *batcher
}

// New returns a Node on rdb. It sends nothing.
func New(rdb redis.UniversalClient, timeouts backend.Timeouts, durability Durability) *Node {
	n := &Node{rdb: rdb, source: rdb, timeouts: timeouts, durability: durability}
	// Count the hooks before cloning rdb below. Otherwise a hook added in between would be counted,
	// but missing from the clone.
	n.hooks.Store(newHookState(rdb))
	if c, ok := rdb.(*redis.Client); ok {
		n.rdb = cloneClient(c, timeouts.Command)
		n.cloned = true
		if UsesSentinel(c) {
			n.sentinel = guardSentinel(c)
		}
	}
	return n
}

// Acquire implements [backend.Backend].
func (n *Node) Acquire(ctx context.Context, reqs []backend.AcquireRequest) []backend.Result[backend.AcquireReply] {
	if n.durability.Enabled() {
		return n.acquireDurably(ctx, reqs)
	}
	return execEach(ctx, n, reqs, acquireCommand, parseAcquire)
}

// Release implements [backend.Locks].
func (n *Node) Release(ctx context.Context, reqs []backend.ReleaseRequest) []backend.Result[backend.Status] {
	return execEach(ctx, n, reqs, releaseCommand, parseReleased)
}

// Force implements [backend.Locks].
func (n *Node) Force(ctx context.Context, req backend.ForceRequest) (backend.AcquireReply, error) {
	text, err := n.exec(ctx, forceCommand(req))
	if err != nil {
		return backend.AcquireReply{}, err
	}
	return parseForce(req, text)
}

// WasForced implements [backend.Locks].
func (n *Node) WasForced(ctx context.Context, locks []backend.LockRef) []backend.Result[backend.Status] {
	return execEach(ctx, n, locks, wasForcedCommand, parseWasForced)
}

// Inspect implements [backend.Locks].
func (n *Node) Inspect(ctx context.Context, keys []backend.Keys) []backend.Result[backend.Snapshot] {
	return execEach(ctx, n, keys, inspectCommand, parseSnapshot)
}

// NewSession implements [backend.Backend]. A Node keeps no state for an owner.
func (*Node) NewSession() backend.Session { return nil }

// Capabilities implements [backend.Backend].
func (n *Node) Capabilities() backend.Capabilities {
	return backend.Capabilities{TimesOutRequests: !n.durability.Enabled()}
}

// Timeouts implements [backend.Backend].
func (n *Node) Timeouts() backend.Timeouts { return n.timeouts }

// Close implements [backend.Backend]. The client stays open.
func (*Node) Close() {}
