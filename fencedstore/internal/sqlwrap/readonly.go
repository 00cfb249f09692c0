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

// DiscardReadOnly discards a connection that turned out to be read-only, so that the pool can
// reconnect to the new primary after a failover. Discards are rate-limited, and the result reports
// whether c was discarded.
func (c *Conn) DiscardReadOnly() (discarded bool) {
	c.resets.mu.Lock()
	defer c.resets.mu.Unlock()
	if time.Since(c.resets.last) > ResetEvery {
		c.resets.last = time.Now()
	}
	// Keep a connection that is itself a fresh replacement. Otherwise a database that stays
	// read-only would cause constant reconnects.
	if c.opened.After(c.resets.last) {
		return false
	}
	c.Discard()
	return true
}
