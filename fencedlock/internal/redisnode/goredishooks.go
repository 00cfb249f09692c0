package redisnode

import (
	"context"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// borrowHooks makes the commands of clone pass through the hooks of original. In go-redis
// 9.16 to 9.23 WithTimeout drops them, and with them the caller's traces and metrics.
//
// Hooks cannot be read from a client, but its Conn inherits them. So commands go through a
// Conn whose last hook hands them back to clone. That Conn never takes a connection, and
// original, which other goroutines may be using, does not change.
func borrowHooks(clone, original *redis.Client) {
	clone.AddHook(processWrapper(func(next redis.ProcessHook) redis.ProcessHook {
		hooked := original.Conn()
		hooked.AddHook(processWrapper(func(redis.ProcessHook) redis.ProcessHook { return next }))
		return hooked.Process
	}))
	clone.AddHook(pipelineWrapper(func(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
		hooked := original.Conn()
		hooked.AddHook(pipelineWrapper(func(redis.ProcessPipelineHook) redis.ProcessPipelineHook { return next }))
		return func(ctx context.Context, cmds []redis.Cmder) error {
			p := hooked.Pipeline()
			_ = p.BatchProcess(ctx, cmds...) // only queues them
			_, err := p.Exec(ctx)
			return err
		}
	}))
}

// clonesKeepHooks reports whether WithTimeout installs a client's hooks in the clone. It
// probes a client of its own, because a clone may share its list of hooks with the original.
var clonesKeepHooks = sync.OnceValue(func() bool {
	probe := redis.NewClient(&redis.Options{Addr: "127.0.0.1:0", Protocol: 2}) // never connects
	defer func() { _ = probe.Close() }()
	installs := 0
	probe.AddHook(processWrapper(func(next redis.ProcessHook) redis.ProcessHook {
		installs++
		return next
	}))
	before := installs
	probe.WithTimeout(time.Second)
	return installs > before
})

// processWrapper is a [redis.Hook] for single commands only.
type processWrapper func(next redis.ProcessHook) redis.ProcessHook

// DialHook implements [redis.Hook].
func (processWrapper) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook implements [redis.Hook].
func (w processWrapper) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return w(next) }

// ProcessPipelineHook implements [redis.Hook].
func (processWrapper) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// pipelineWrapper is a [redis.Hook] for pipelines only.
type pipelineWrapper func(next redis.ProcessPipelineHook) redis.ProcessPipelineHook

// DialHook implements [redis.Hook].
func (pipelineWrapper) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook implements [redis.Hook].
func (pipelineWrapper) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

// ProcessPipelineHook implements [redis.Hook].
func (w pipelineWrapper) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return w(next)
}
