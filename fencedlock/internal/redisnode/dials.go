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

// perClient keeps one value for each live client. go-redis cannot remove hooks, so we add each hook
// only once, and all Nodes on the client share its state.
type perClient[T any] struct{ values sync.Map }

func (p *perClient[T]) get(c *redis.Client) (value *T, first bool) {
	key := weak.Make(c)
	stored, loaded := p.values.LoadOrStore(key, new(T))
	if !loaded {
		runtime.AddCleanup(c, func(key weak.Pointer[redis.Client]) { p.values.Delete(key) }, key)
	}
	value, _ = stored.(*T)
	return value, !loaded
}

var dialCounts perClient[atomic.Uint64]

// countDials returns a counter of the connections that c opens. A connection is counted before its
// first use.
func countDials(c *redis.Client) *atomic.Uint64 {
	count, first := dialCounts.get(c)
	if !first {
		return count
	}
	c.AddHook(dialWrapper(func(next redis.DialHook) redis.DialHook {
		return func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := next(ctx, network, addr)
			if err == nil {
				count.Add(1)
			}
			return conn, err
		}
	}))
	return count
}

// dialWrapper is a [redis.Hook] for dials only.
type dialWrapper func(next redis.DialHook) redis.DialHook

// DialHook implements [redis.Hook].
func (w dialWrapper) DialHook(next redis.DialHook) redis.DialHook { return w(next) }

// ProcessHook implements [redis.Hook].
func (dialWrapper) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

// ProcessPipelineHook implements [redis.Hook].
func (dialWrapper) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}
