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

// primaryTracker reports which server answers for one subject. It is not safe for concurrent use.
type primaryTracker struct {
	subject string
	report  func(Event)
	// balanced is set if the address may lead to several proxies in turn. Each is then reported once.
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

// routeTracker notes where the requests about some keys go. A service's Redis user may not ask for a
// server's identity. The zero value is ready, and safe for concurrent use.
type routeTracker struct{ addrs sync.Map }

func (r *routeTracker) follow(key string) { r.addrs.Store(key, "") }

// last returns "" if nothing was sent.
func (r *routeTracker) last(key string) string {
	value, _ := r.addrs.Load(key)
	addr, _ := value.(string)
	return addr
}

func (r *routeTracker) wrap(conn net.Conn) net.Conn {
	routed := &routedConn{conn, r}
	if raw, ok := conn.(syscall.Conn); ok { // go-redis uses it to find closed connections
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

// Write implements net.Conn.
func (c *routedConn) Write(p []byte) (int, error) {
	for key := range c.routes.addrs.Range {
		if text, _ := key.(string); bytes.Contains(p, []byte(text)) {
			c.routes.addrs.Store(key, c.RemoteAddr().String())
		}
	}
	return c.Conn.Write(p)
}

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
