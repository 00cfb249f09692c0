package sqlwrap

import (
	"sync"
	"time"
)

// ResetEvery is the minimum interval at which a pool replaces its read-only connections. Without
// it, a database that stays read-only would cause constant reconnects.
const ResetEvery = time.Second

// resetClock rate-limits reconnects after a failover. It records when a Connector last began to
// replace its read-only connections.
type resetClock struct {
	mu   sync.Mutex
	last time.Time
}

// DiscardReadOnly handles a connection that turned out to be read-only, and reports whether it
// discarded c. After a failover, a replacement connection reaches the new primary.
//
// To limit reconnects, only connections opened before a cutoff time are discarded. The cutoff
// advances to the current time at most once per [ResetEvery].
func (c *Conn) DiscardReadOnly() (discarded bool) {
	c.resets.mu.Lock()
	defer c.resets.mu.Unlock()
	if time.Since(c.resets.last) > ResetEvery {
		c.resets.last = time.Now()
	}
	if c.opened.After(c.resets.last) {
		return false
	}
	c.Discard()
	return true
}
