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
// go-redis sends CLUSTER SHARDS to a random node, and from 9.24 on all callers wait for that one
// query. If the node is already overdue with one of our commands, slotsGuard fails the query, so
// that go-redis asks another node.
type slotsGuard struct{ lastSilent atomic.Pointer[time.Time] }

var slotsGuards perClient[slotsGuard]

// slotsHook has a type of its own, so that it is not taken for a hook of the application.
type slotsHook struct{ processWrapper }

// guardSlots returns the slotsGuard of the Cluster node that has key, and installs it on first use.
// It returns nil if none is needed, or the node is unknown.
func (n *Node) guardSlots(ctx context.Context, key string) *slotsGuard {
	cluster, ok := n.rdb.(*redis.ClusterClient)
	if !ok || !sharesSlotReloads || !n.connected.Load() {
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
