package redisnode

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

var errNodeSilent = fmt.Errorf("fencedlock: this Cluster node does not answer: %w", os.ErrDeadlineExceeded)

// slotsGuard keeps an unresponsive Cluster node from stalling reloads of the slot map.
//
// To reload the map, go-redis sends CLUSTER SHARDS to a random node, and all callers wait for that
// one query. If the query hangs on a node where our own commands are timing out too, slotsGuard
// fails the query early, so that go-redis asks another node.
type slotsGuard struct{ lastSilent atomic.Pointer[time.Time] }

var slotsGuards perClient[slotsGuard]

// slotsHook is our hook for CLUSTER SHARDS queries. It is a distinct type so that countAppHooks can
// tell it from the application's hooks.
type slotsHook struct{ processWrapper }

// guardSlots returns the slotsGuard of the Cluster node that stores key. On first use, it installs
// the slotsGuard as a hook on that node's client. It returns nil outside a Cluster, or if the node
// is unknown.
func (n *Node) guardSlots(ctx context.Context, key string) *slotsGuard {
	cluster, ok := n.rdb.(*redis.ClusterClient)
	if !ok || !n.loggedIn.Load() {
		return nil
	}
	node, err := cluster.MasterForKey(ctx, key)
	if err != nil {
		return nil
	}
	g, first := slotsGuards.get(node)
	if first {
		node.AddHook(slotsHook{g.wrap})
	}
	return g
}

func (g *slotsGuard) markSilent() {
	if g != nil {
		g.lastSilent.Store(new(time.Now()))
	}
}

func (g *slotsGuard) silent() bool {
	at := g.lastSilent.Load()
	return at != nil && time.Since(*at) < rediscoverEvery
}

func (g *slotsGuard) wrap(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		shards, ok := cmd.(*redis.ClusterShardsCmd)
		if !ok {
			return next(ctx, cmd)
		}
		query := redis.NewClusterShardsCmd(ctx, cmd.Args()...) // a copy, because the goroutine may outlive this call
		done := make(chan error, 1)
		go func() { done <- next(ctx, query) }()
		for {
			select {
			case err := <-done:
				shards.SetVal(query.Val())
				return err
			case <-time.After(rediscoverEvery / 2):
				if g.silent() {
					return errNodeSilent
				}
			}
		}
	}
}
