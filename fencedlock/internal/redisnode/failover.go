package redisnode

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

const (
	// rediscoverEvery bounds how often failures make the client look for a new primary.
	rediscoverEvery = 500 * time.Millisecond
	// maxReloads bounds the concurrent reloads of a slot map.
	maxReloads = 16
)

// rediscovery limits the background searches for a new primary.
type rediscovery struct {
	mu      sync.Mutex
	last    time.Time
	running int
}

// start runs search in the background. It is a no-op if a search began within rediscoverEvery, or
// if the number of running searches has reached limit.
func (r *rediscovery) start(limit int, search func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.running >= limit || time.Since(r.last) < rediscoverEvery {
		return
	}
	r.last = time.Now()
	r.running++
	go func() {
		search()
		r.mu.Lock()
		defer r.mu.Unlock()
		r.running--
	}()
}

// rediscover makes the client look for a new primary. go-redis looks by itself after a redirect,
// but not when a server stops answering or refuses requests.
func (n *Node) rediscover() {
	if !n.loggedIn.Load() {
		return // the client is still discovering the primary for the first time
	}
	switch c := n.rdb.(type) {
	case *redis.ClusterClient:
		n.rediscovery.start(maxReloads, func() { reloadSlots(c, n.timeouts) })
	case *redis.Client:
		if n.sentinel != nil {
			n.rediscovery.start(1, func() { n.sentinel.probe(c.Options()) })
		}
	}
}

// reloadSlots reloads the Cluster's slot map. See also slotsGuard.
func reloadSlots(c *redis.ClusterClient, t backend.Timeouts) {
	ctx, cancel := context.WithTimeout(context.Background(), t.Request())
	defer cancel()
	// ForEachMaster reloads the slot map as a side effect. Avoid ReloadState: if one of its reloads
	// hangs on an unresponsive node, all later ones are blocked.
	_ = c.ForEachMaster(ctx, func(context.Context, *redis.Client) error { return nil })
}

var errPrimaryChanged = errors.New("no reply, and the key has a new primary")

// runAbandonable runs send for a client that ignores deadlines. It abandons send when ctx ends, or
// when the reply is overdue and key has moved to another server.
func (n *Node) runAbandonable(ctx context.Context, key string, send func(context.Context)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // stops the client's own retries
	server := n.ServerOf(key)
	guard := n.guardSlots(ctx, key)
	done := make(chan struct{})
	go func() {
		defer close(done)
		send(ctx)
	}()
	for wait := n.timeouts.Command; ; wait = rediscoverEvery / 4 {
		select {
		case <-done:
			return nil
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.DeadlineExceeded) {
				guard.markSilent()
			}
			return backend.NoReply(ctx.Err())
		case <-time.After(wait):
			guard.markSilent()
		}
		if server != "" && n.ServerOf(key) != server {
			return backend.NoReply(errPrimaryChanged)
		}
		n.rediscover()
	}
}
