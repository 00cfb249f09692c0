package redisnode

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

const (
	// sentinelTimeout is how long a dial may take before we switch to another sentinel.
	//
	// Keep it below go-redis' default ReadTimeout. Once ReadTimeout expires, go-redis retries the
	// unresponsive sentinel, and blocks all other dials meanwhile.
	sentinelTimeout = 2500 * time.Millisecond
	// detachedDialTimeout bounds a dial that continues after its caller has given up. It is long
	// because go-redis may have to search for a working sentinel several times.
	detachedDialTimeout = 30 * time.Second
	// maxDials bounds the dials in progress, including dials whose caller has given up.
	maxDials = 1024
)

// sentinelGuard makes a failover client switch sentinels when its current one stops answering.
//
// On every dial, go-redis asks its current sentinel for the primary. If that sentinel hangs, the
// dial's context expires, but go-redis asks the same sentinel next time. Without a forced switch,
// the client could not connect.
type sentinelGuard struct {
	// epoch is incremented when a switch of sentinels begins, and again when it ends. It is odd
	// during a switch.
	epoch atomic.Uint64
	dials atomic.Int64
}

var sentinelGuards perClient[sentinelGuard]

// guardSentinel returns the sentinelGuard of c, and installs the guard as a dial hook.
func guardSentinel(c *redis.Client) *sentinelGuard {
	g, first := sentinelGuards.get(c)
	if first {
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
			// Ignore ctx's deadline. A search for a new sentinel can block this dial for a whole
			// ReadTimeout. If the dial timed out, go-redis would blame the new sentinel and drop
			// it.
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
func (g *sentinelGuard) probe(o *redis.Options) {
	discard(g.wrap(o.Dialer)(context.Background(), o.Network, o.Addr))
}

// replaceSentinel makes the client drop its sentinel and search for another.
func (g *sentinelGuard) replaceSentinel(epoch uint64, dial redis.DialHook, network, addr string) {
	// Ignore a slow dial that overlapped a switch of sentinels. The switch itself slows dials down,
	// so each switch would otherwise trigger the next.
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

// failedContext tricks go-redis into dropping its current sentinel, for which there is no API.
// go-redis drops a sentinel when a query fails, except with a standard context error. So this
// context is canceled, but its Err returns a custom error. It is only used for a dial, and has ended
// from the start, so no hook can wait for it.
type failedContext struct{ context.Context }

var errSentinelSilent = errors.New("fencedlock: the sentinel does not answer")

// Err implements [context.Context].
func (failedContext) Err() error { return errSentinelSilent }
