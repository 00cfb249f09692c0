package rehearsal

import (
	"bytes"
	"fmt"
	"net"
	"sync"
	"syscall"
)

// primary reports which server answers for one subject. It is not safe for concurrent use.
type primary struct {
	subject string
	report  func(Event)
	// balanced is set if the address may lead to several proxies in turn. Each is then reported once.
	balanced bool

	id, addr string
	seen     map[string]bool
}

// observe takes the server of a successful probe. A new id at the same address is a restart.
func (p *primary) observe(id, addr string) {
	isKnownPeer := p.balanced && p.seen[id]
	if id == p.id || id == "" || isKnownPeer {
		return
	}
	e := Event{Name: "primary-changed", Outcome: Info, Subject: p.subject}
	switch {
	case p.id == "":
		p.seen = map[string]bool{}
		e.Name, e.Text = "primary", fmt.Sprintf("%s: the primary is %s", p.subject, addr)
	case addr == p.addr:
		e.Text = fmt.Sprintf("%s: the primary at %s has restarted or was replaced", p.subject, addr)
	default:
		e.Text = fmt.Sprintf("%s: the primary is now %s, and was %s", p.subject, addr, p.addr)
	}
	p.id, p.addr, p.seen[id] = id, addr, true
	p.report(e)
}

func (p *primary) hasChanged() bool { return len(p.seen) > 1 }

// routes notes where the requests about some keys go. A service's Redis user may not ask for a
// server's identity. The zero value is ready, and safe for concurrent use.
type routes struct{ addrs sync.Map }

func (r *routes) follow(key string) { r.addrs.Store(key, "") }

// last returns "" if nothing was sent.
func (r *routes) last(key string) string {
	value, _ := r.addrs.Load(key)
	addr, _ := value.(string)
	return addr
}

func (r *routes) wrap(conn net.Conn) net.Conn {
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
	routes *routes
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
