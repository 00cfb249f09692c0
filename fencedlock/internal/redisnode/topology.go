package redisnode

import (
	"context"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
)

// ServerOf implements [backend.Backend].
func (n *Node) ServerOf(key string) string {
	if n.cloned || !n.loggedIn.Load() {
		// A *redis.Client (n.cloned) has only one server. A client that has not logged in yet may
		// have no slot map, and PrimaryFor would block to load it.
		return ""
	}
	primary, err := n.PrimaryFor(context.Background(), key)
	if err != nil {
		return ""
	}
	return Addr(primary)
}

// PrimaryFor returns the client of the server that has key. Until a command has succeeded, a Cluster
// client may load its slot map here, and ignore the deadline of ctx.
func (n *Node) PrimaryFor(ctx context.Context, key string) (redis.UniversalClient, error) {
	h := n.currentHooks()
	switch c := n.rdb.(type) {
	case *redis.ClusterClient:
		return c.MasterForKey(ctx, h.knownKeys().actualKey(key))
	case *redis.Ring:
		return c.GetShardClientForKey(h.knownKeys().actualKey(key))
	}
	return n.client(h), nil
}

// clusterPrimary returns the address of the Cluster node that has key.
func (n *Node) clusterPrimary(ctx context.Context, key string) (string, bool) {
	if _, ok := n.rdb.(*redis.ClusterClient); !ok {
		return "", false
	}
	primary, err := n.PrimaryFor(ctx, key)
	if err != nil {
		return "", false
	}
	return Addr(primary), true
}

// ReloadTopology implements [backend.ShardedPubSub].
func (n *Node) ReloadTopology(ctx context.Context) {
	if c, ok := n.rdb.(*redis.ClusterClient); ok {
		c.ReloadState(ctx)
	}
}

// Primaries returns a client for every server that holds locks. The clients honor context
// deadlines, unless the application gave us a custom client type, which may ignore them.
func (n *Node) Primaries(ctx context.Context) ([]redis.UniversalClient, error) {
	var forEach func(context.Context, func(context.Context, *redis.Client) error) error
	switch c := n.rdb.(type) {
	case *redis.ClusterClient:
		forEach = c.ForEachMaster
	case *redis.Ring:
		forEach = c.ForEachShard
	default:
		return []redis.UniversalClient{n.client(n.currentHooks())}, nil
	}
	var mu sync.Mutex
	var primaries []redis.UniversalClient
	add := func(_ context.Context, c *redis.Client) error {
		mu.Lock()
		defer mu.Unlock()
		primaries = append(primaries, cloneClient(c, n.timeouts.Command))
		return nil
	}
	var err error
	if !deadline.Run(ctx, func() { err = forEach(ctx, add) }) {
		return nil, n.classify(ctx.Err())
	}
	if err != nil {
		return nil, n.classify(err)
	}
	return primaries, nil
}

var errHiddenPrimaries = &backend.ConfigError{Need: "the Locker must have the *redis.ClusterClient itself, because a wrapper hides its primaries"}

// hidesPrimaries reports whether the client is a custom type in front of a Cluster with several
// primaries. Such a client gives us no way to list them.
func (n *Node) hidesPrimaries(ctx context.Context) bool {
	switch n.rdb.(type) {
	case interface{ Options() *redis.Options }, *redis.ClusterClient, *redis.Ring:
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, n.timeouts.Request())
	defer cancel()
	var info string // stays empty outside a Cluster
	answered := deadline.Run(ctx, func() { info = n.rdb.ClusterInfo(ctx).Val() })
	return answered && info != "" && !strings.Contains(info, "cluster_size:1\r")
}

// scanCount is the COUNT of each SCAN.
const scanCount = 1000

var globUnescaper = strings.NewReplacer(`\\`, `\`, `\`, "")

// Scan implements [backend.Locks]. If hooks rewrite keys, it may also yield keys that belong
// to other clients.
func (n *Node) Scan(ctx context.Context, pattern string, yield func(keys []string) bool) error {
	primaries, err := n.Primaries(ctx)
	if err != nil {
		return err
	}
	if n.hidesPrimaries(ctx) {
		return errHiddenPrimaries
	}
	prefix, rest, _ := strings.Cut(pattern, "{")
	names, err := n.resolveNames(ctx, globUnescaper.Replace(prefix)+"{list}:lock")
	if err != nil {
		return err
	}
	if names.rewrites {
		// A hook may or may not add its key prefix to SCAN patterns. This pattern matches either
		// way.
		pattern = "*{" + rest + "*"
	}
	for _, primary := range primaries {
		var cursor uint64
		for {
			var keys []string
			step, cancel := context.WithTimeout(ctx, n.timeouts.Request())
			keys, cursor, err = primary.Scan(step, cursor, pattern, scanCount).Result()
			cancel()
			if redis.HasErrorPrefix(err, "NOPERM") || redis.HasErrorPrefix(err, "unknown command") {
				return &backend.ConfigError{Need: "to list keys, the Redis user needs +scan on every server", Err: err}
			}
			if err != nil {
				return n.classify(err)
			}
			for i, key := range keys {
				keys[i] = names.ownKey(key)
			}
			if len(keys) > 0 && !yield(keys) {
				return nil
			}
			if cursor == 0 {
				break
			}
		}
	}
	return nil
}
