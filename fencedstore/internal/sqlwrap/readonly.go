package sqlwrap

import (
	"sync"
	"time"
)

// ResetEvery is the minimum interval at which a pool replaces its read-only connections. Without
// it, a database that stays read-only would cause constant reconnects.
const ResetEvery = time.Second

// resetClock records when a Connector last began to replace its read-only sessions.
type resetClock struct {
	mu   sync.Mutex
	last time.Time
}

// DiscardReadOnly discards c, which turned out to be read-only: after a failover, a new connection
// reaches the new primary. To limit reconnects, a round of replacements starts at most once per
// [ResetEvery], and c is kept if it was opened during the current round.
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
