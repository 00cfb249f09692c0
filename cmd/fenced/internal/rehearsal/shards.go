package rehearsal

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/redis/go-redis/v9"
)

// maxCandidates is enough to hit every shard that has a few slots.
const maxCandidates = 100_000

// shard has scratch names that lie on one primary. A Cluster's failover affects only its own shard.
type shard struct {
	subject            string
	canary, probe, job string
}

func (r *rehearsal) findShards(ctx context.Context) ([]shard, error) {
	cluster, ok := r.director.clients[0].(*redis.ClusterClient)
	if !ok {
		return []shard{{"Redis", r.name("/canary"), r.name("/probe"), r.name("/job")}}, nil
	}
	var mu sync.Mutex
	names := map[string][]string{} // by primary
	err := cluster.ForEachMaster(ctx, func(_ context.Context, primary *redis.Client) error {
		mu.Lock()
		defer mu.Unlock()
		names[primary.Options().Addr] = nil
		return nil
	})
	if err != nil {
		return nil, err
	}
	const perShard = 3
	for i, missing := 0, perShard*len(names); missing > 0 && i < maxCandidates; i++ {
		suffix := fmt.Sprint("/", i)
		primary, err := cluster.MasterForKey(ctx, r.key(r.id+suffix, "lock"))
		if err != nil {
			return nil, err
		}
		if addr := primary.Options().Addr; len(names[addr]) < perShard {
			names[addr] = append(names[addr], r.name(suffix))
			missing--
		}
	}
	var shards []shard
	for _, addr := range slices.Sorted(maps.Keys(names)) {
		if n := names[addr]; len(n) == perShard {
			shards = append(shards, shard{"Redis shard of " + addr, n[0], n[1], n[2]})
		}
	}
	return shards, nil
}
