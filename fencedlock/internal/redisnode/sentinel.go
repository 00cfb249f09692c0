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
	// sentinelTimeout is how long a dial may take before we switch to another sentinel. It must be
	// below the default ReadTimeout of every go-redis version. If go-redis timed out first, it
	// would retry the unresponsive sentinel while holding a mutex, and so block all other dials.
	sentinelTimeout = 2500 * time.Millisecond
	// detachedDialTimeout bounds a dial that continues after its caller has given up. It is long
	// because go-redis may have to search for a working sentinel several times.
	detachedDialTimeout = 30 * time.Second
	// maxDials bounds the dials in progress, including dials whose caller has given up.
	maxDials = 1024
)

// sentinelGuard makes a failover client switch sentinels when its current one stops answering.
//
// On every dial, go-redis asks its current sentinel for the primary. If the dial's context ends
// before the sentinel answers, go-redis keeps using that sentinel. So sentinelGuard forces a search
// for another one.
//
// The search blocks other dials for a whole ReadTimeout, and a dial that times out meanwhile makes
// go-redis discard the new sentinel. So sentinelGuard lets dials finish in the background.
type sentinelGuard struct {
	// epoch keeps one switch of sentinels from triggering the next. A slow dial causes a switch,
	// but a switch also slows down other dials. So a dial that overlapped a switch is ignored.
	// replaceSentinel increments epoch on entry and on exit, so epoch is odd during a switch.
	epoch atomic.Uint64
	dials atomic.Int64
	// lastProbe is when a probe last succeeded, or nil.
	lastProbe atomic.Pointer[time.Time]
}

var sentinelGuards perClient[sentinelGuard]

// guardSentinel returns the sentinelGuard of c. The guard is also installed as a dial hook, if this
// go-redis version can add hooks to a client in use.
func guardSentinel(c *redis.Client) *sentinelGuard {
	g, first := sentinelGuards.get(c)
	if first && CanHookLiveClients {
		c.AddHook(dialWrapper(g.wrap))
	}
	return g
}

// wrap returns a dial function that replaces the sentinel if dial takes longer than
// sentinelTimeout. If the context ends, the function returns, and dial continues in the background.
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

// probe dials once, which makes go-redis ask a sentinel for the primary, and drop any connections
// to a former primary.
func (g *sentinelGuard) probe(ctx context.Context, o *redis.Options) error {
	conn, err := g.wrap(o.Dialer)(ctx, o.Network, o.Addr)
	discard(conn, err)
	if err == nil {
		g.lastProbe.Store(new(time.Now()))
	}
	return err
}

// awaitSentinel waits for a test dial if the next command would have to open a connection. This
// protects go-redis' switch from an unresponsive sentinel to a working one.
//
// If a dial times out during that switch, go-redis discards the sentinel that it has found. Our
// test dial continues in the background instead, so the switch can finish. From go-redis 9.22 on, a
// hook does the same for every dial, and awaitSentinel is a no-op.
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
	return nil // ignore other dial errors: the command that follows will report its own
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

// failedContext is a canceled context whose Err is not a standard context error. go-redis has no
// API to drop its current sentinel, but drops it when a query fails with such an error.
type failedContext struct{ context.Context }

var errSentinelSilent = errors.New("fencedlock: the sentinel does not answer")

// Err implements [context.Context].
func (failedContext) Err() error { return errSentinelSilent }
