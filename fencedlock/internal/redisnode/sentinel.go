package redisnode

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
)

const (
	// sentinelTimeout is how long a dial may take before its sentinel is suspected. It is
	// below every default ReadTimeout, after which go-redis asks again with its mutex held.
	sentinelTimeout = 2500 * time.Millisecond
	// detachedDialTimeout bounds a dial whose caller has left. It covers several searches.
	detachedDialTimeout = 30 * time.Second
	// maxDials bounds the dials in progress, including those.
	maxDials = 1024
)

// sentinelGuard keeps a failover client dialling when its sentinel falls silent.
//
// go-redis asks one sentinel for the primary on every dial. If the query outlasts the dial's
// context, it keeps that sentinel, so it never leaves a silent one. The search for another
// holds a mutex for a whole ReadTimeout, and a dial whose context ends meanwhile discards the
// result. The guard therefore starts the search itself, and detaches dials from their callers.
type sentinelGuard struct {
	// epoch is odd during a replacement. A dial that overlaps one is slow because of it.
	epoch atomic.Uint64
	dials atomic.Int64
	// lastProbe is when a probe last succeeded, or nil.
	lastProbe atomic.Pointer[time.Time]
}

var sentinelGuards perClient[sentinelGuard]

// guardSentinel returns the guard of c. Where that is safe, it also guards the pool's dials.
func guardSentinel(c *redis.Client) *sentinelGuard {
	g, first := sentinelGuards.get(c)
	if first && CanHookLiveClients {
		c.AddHook(dialWrapper(g.wrap))
	}
	return g
}

// wrap returns a guarded dial. It still returns when its context ends.
func (g *sentinelGuard) wrap(dial redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if g.dials.Add(1) > maxDials {
			g.dials.Add(-1)
			return nil, &net.OpError{Op: "dial", Net: network, Err: errSentinelSilent}
		}
		result := make(chan backend.Result[net.Conn])
		go func() {
			defer g.dials.Add(-1)
			epoch := g.epoch.Load()
			watchdog := time.AfterFunc(sentinelTimeout, func() { g.replaceSentinel(epoch, dial, network, addr) })
			conn, err := dialDetached(ctx, dial, network, addr)
			watchdog.Stop()
			select {
			case result <- backend.Result[net.Conn]{Reply: conn, Err: err}:
			case <-ctx.Done():
				discard(conn, err)
			}
		}()
		select {
		case r := <-result:
			return r.Reply, r.Err
		case <-ctx.Done():
			return nil, &net.OpError{Op: "dial", Net: network, Err: ctx.Err()}
		}
	}
}

// probe dials once. The client then drops its connections to a former primary.
func (g *sentinelGuard) probe(ctx context.Context, o *redis.Options) error {
	conn, err := g.wrap(o.Dialer)(ctx, o.Network, o.Addr)
	discard(conn, err)
	if err == nil {
		g.lastProbe.Store(new(time.Now()))
	}
	return err
}

// awaitSentinel is for pools without the hook. If a command would make the pool dial, it
// probes first, so that this Node's unguarded dials do not spoil a search.
func (n *Node) awaitSentinel(ctx context.Context) error {
	c, ok := n.pools.(*redis.Client)
	if n.sentinel == nil || CanHookLiveClients || !ok || !n.connected.Load() || idleConns(c, false) > 0 {
		return nil
	}
	if last := n.sentinel.lastProbe.Load(); last != nil && time.Since(*last) < rediscoverEvery {
		return nil
	}
	ctx, cancel := deadline.Arm(ctx)
	defer cancel()
	if err := n.sentinel.probe(ctx, c.Options()); err != nil && ctx.Err() != nil {
		return err
	}
	return nil // the command reports any other failure itself
}

// replaceSentinel makes the client drop its sentinel and search for another.
func (g *sentinelGuard) replaceSentinel(epoch uint64, dial redis.DialHook, network, addr string) {
	if epoch%2 == 1 || !g.epoch.CompareAndSwap(epoch, epoch+1) {
		return
	}
	defer g.epoch.Add(1)
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	discard(dial(failedContext{ended}, network, addr))
	discard(dialDetached(ended, dial, network, addr))
}

func dialDetached(ctx context.Context, dial redis.DialHook, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), detachedDialTimeout)
	defer cancel()
	return dial(ctx, network, addr)
}

func discard(conn net.Conn, err error) {
	if err == nil {
		_ = conn.Close()
	}
}

// failedContext has ended with an error that is not a context's. go-redis has no call to
// drop its sentinel, but does so after a query fails that way.
type failedContext struct{ context.Context }

var errSentinelSilent = errors.New("fencedlock: the sentinel does not answer")

// Err implements [context.Context].
func (failedContext) Err() error { return errSentinelSilent }
