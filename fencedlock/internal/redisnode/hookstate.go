package redisnode

import (
	"context"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// hookState is what a Node knows about the hooks of its client. It lasts until a hook is added.
type hookState struct {
	count    int                   // number of hooks, including ours
	appHooks int                   // number of the application's hooks, or unknownHooks
	clone    redis.UniversalClient // replaces Node.rdb if hooks were added after New; otherwise nil
	keys     *atomic.Pointer[keyMap]
}

func newHookState(rdb redis.UniversalClient) *hookState {
	return &hookState{count: countHooks(rdb), appHooks: countAppHooks(rdb), keys: new(atomic.Pointer[keyMap])}
}

// currentHooks returns the state of the client's hooks. We send commands through a clone of the
// application's client, which misses hooks that are added later. So currentHooks makes a new clone
// when it finds a new hook.
func (n *Node) currentHooks() *hookState {
	h := n.hooks.Load()
	if h == nil {
		return &hookState{keys: new(atomic.Pointer[keyMap])}
	}
	count := countHooks(n.source)
	unchanged := count == h.count && (count != unknownHooks || !n.cloned)
	if n.source == nil || unchanged {
		return h
	}
	next := newHookState(n.source)
	if c, ok := n.source.(*redis.Client); ok {
		next.clone = cloneClient(c, n.timeouts.Command)
	}
	if count == unknownHooks {
		next.keys = h.keys
		return next
	}
	n.hooks.CompareAndSwap(h, next)
	return n.hooks.Load()
}

// client returns the client to send commands on: n.rdb, or a newer clone if hooks were added after
// New.
func (n *Node) client(h *hookState) redis.UniversalClient {
	if h.clone != nil {
		return h.clone
	}
	return n.rdb
}

// hooksOnServer counts the application's hooks for the server that stores key. A Cluster or Ring
// has a separate client for each server, with its own hooks.
func (n *Node) hooksOnServer(ctx context.Context, key string) int {
	if n.cloned {
		return 0
	}
	if !n.loggedIn.Load() {
		return unknownHooks // PrimaryFor could block on loading the slot map
	}
	primary, err := n.PrimaryFor(ctx, key)
	if err != nil {
		return unknownHooks
	}
	return countAppHooks(primary)
}
