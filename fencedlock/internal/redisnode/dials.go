package redisnode

import (
	"context"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/redis/go-redis/v9"
)

// dialCounter is a hook that counts the connections of a client. The count is raised before a
// new one is used.
type dialCounter struct{ n *atomic.Uint64 }

// dialCounts are the counts by client. Hooks cannot be removed, so the hook of a client's
// first Voter serves later ones, too.
var dialCounts sync.Map // of weak.Pointer[redis.Client] to *atomic.Uint64

func countDials(c *redis.Client) *atomic.Uint64 {
	key, n := weak.Make(c), new(atomic.Uint64)
	if known, ok := dialCounts.LoadOrStore(key, n); ok {
		n, _ = known.(*atomic.Uint64)
		return n
	}
	runtime.AddCleanup(c, func(key weak.Pointer[redis.Client]) { dialCounts.Delete(key) }, key)
	c.AddHook(dialCounter{n})
	return n
}

// DialHook implements [redis.Hook].
func (d dialCounter) DialHook(next redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := next(ctx, network, addr)
		if err == nil {
			d.n.Add(1)
		}
		return conn, err
	}
}

// ProcessHook implements [redis.Hook].
func (dialCounter) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

// ProcessPipelineHook implements [redis.Hook].
func (dialCounter) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}
