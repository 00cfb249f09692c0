package rehearsal

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"syscall"

	"github.com/redis/go-redis/v9"
)

// primaryTracker reports which server is the primary of a database or Redis shard, and when that
// changes. It is not safe for concurrent use.
type primaryTracker struct {
	subject string
	report  func(Event)
	// balanced is true if the address may be load-balanced across several proxies. Switching back
	// to a known proxy is then not reported as a change.
	balanced bool

	id, addr string
	seen     map[string]bool
}

// observe records which server has answered a probe, and reports a change. A new id at the same
// address means a restart.
func (p *primaryTracker) observe(id, addr string) {
	isKnownPeer := p.balanced && p.seen[id]
	if id == p.id || id == "" || isKnownPeer {
		return
	}
	e := Event{Name: "primary-changed", Outcome: Info, Subject: p.subject}
	switch {
	case p.id == "":
		p.seen = map[string]bool{}
		e.Name = "primary"
		e.Text = fmt.Sprintf("%s: the primary is %s", p.subject, addr)
	case addr == p.addr:
		e.Text = fmt.Sprintf("%s: the primary at %s has restarted or was replaced", p.subject, addr)
	default:
		e.Text = fmt.Sprintf("%s: the primary is now %s, and was %s", p.subject, addr, p.addr)
	}
	p.id = id
	p.addr = addr
	p.seen[id] = true
	p.report(e)
}

func (p *primaryTracker) hasChanged() bool { return len(p.seen) > 1 }

// routeTracker finds out which Redis server is the primary, by recording where the requests for
// selected keys are sent. We cannot ask Redis, because a service's Redis user may lack the
// permission. The zero value is ready, and safe for concurrent use.
type routeTracker struct{ addrs sync.Map }

func (r *routeTracker) follow(key string) { r.addrs.Store(key, "") }

// last returns the address to which the latest request for key was sent, or "" if there was none.
func (r *routeTracker) last(key string) string {
	value, _ := r.addrs.Load(key)
	addr, _ := value.(string)
	return addr
}

func (r *routeTracker) wrap(conn net.Conn) net.Conn {
	routed := &routedConn{conn, r}
	if raw, ok := conn.(syscall.Conn); ok { // preserve syscall.Conn, which go-redis uses to detect closed connections
		return struct {
			*routedConn
			syscall.Conn
		}{routed, raw}
	}
	return routed
}

type routedConn struct {
	net.Conn
	routes *routeTracker
}

// Write sends p, and records the server's address for each tracked key that p contains.
func (c *routedConn) Write(p []byte) (int, error) {
	for key := range c.routes.addrs.Range {
		if text, _ := key.(string); bytes.Contains(p, []byte(text)) {
			c.routes.addrs.Store(key, c.RemoteAddr().String())
		}
	}
	return c.Conn.Write(p)
}

// maxCandidates limits how many resource names findShards tries. It is enough to find names even
// for a shard with only a few hash slots.
const maxCandidates = 100_000

// shard holds resource names whose keys are on one Redis primary. Each primary of a Cluster needs
// its own names, because a failover affects only one shard.
type shard struct {
	subject            string
	canary, probe, job string
}

func (r *rehearsal) findShards(ctx context.Context) ([]shard, error) {
	cluster, ok := r.director.clients[0].(*redis.ClusterClient)
	if !ok {
		return []shard{{"Redis", r.scratchName("/canary"), r.scratchName("/probe"), r.scratchName("/job")}}, nil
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
	missing := perShard * len(names)
	for i := 0; missing > 0 && i < maxCandidates; i++ {
		suffix := fmt.Sprint("/", i)
		primary, err := cluster.MasterForKey(ctx, r.key(r.id+suffix, "lock"))
		if err != nil {
			return nil, err
		}
		if addr := primary.Options().Addr; len(names[addr]) < perShard {
			names[addr] = append(names[addr], r.scratchName(suffix))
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
