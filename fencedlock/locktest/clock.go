package locktest

import (
	"sync"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
)

// expiryClock lets keys expire in real time, but never during a script, as in Redis.
//
// The ClockTTL option of miniredis also expires keys between the commands of a script. A script
// could then read its lock, extend nothing, and report success.
type expiryClock struct {
	mini    *miniredis.Miniredis
	clients sync.Map // the *server.Peer of each open connection

	mu   sync.Mutex
	last time.Time // the time up to which the TTLs have run
}

// beforeCommand advances the clock, unless a script has sent the command.
func (c *expiryClock) beforeCommand(peer *server.Peer) {
	// A connection has no Ctx before its first command, whereas a script's peer always has one.
	if peer.Ctx == nil {
		c.clients.Store(peer, true)
		peer.OnDisconnect(func() { c.clients.Delete(peer) })
	}
	if _, isClient := c.clients.Load(peer); isClient {
		c.advance()
	}
}

// advance shortens all TTLs by the time since its last call.
func (c *expiryClock) advance() {
	c.mu.Lock()
	defer c.mu.Unlock()
	// Wait for a running script first. Otherwise the wait would count against a TTL that is set next.
	c.mini.Lock()
	now := time.Now()
	c.mini.Unlock()
	if now.After(c.last) { // the clock of a synctest bubble is in the past
		c.mini.FastForward(now.Sub(c.last))
		c.last = now
	}
}
