package sqlwrap

import (
	"sync"
	"time"
)

// ResetEvery bounds how often a pool replaces its read-only sessions, so that a database that stays
// read-only stays usable.
const ResetEvery = time.Second

// resetClock records when a Connector last began to replace its read-only sessions.
type resetClock struct {
	mu   sync.Mutex
	last time.Time
}

// DiscardReadOnly discards a read-only session, because new connections reach the new primary after
// a failover. A session that was opened since the last reset is kept until the next reset is due.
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
