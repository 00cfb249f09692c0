package legacy

import (
	"sync"
	"time"
)

const (
	// maxGap caps how long we leave the other lock library's key free, so that its users get a
	// chance. It equals redsync's longest retry delay.
	maxGap = 250 * time.Millisecond
	// maxGaps limits the size of gaps.byKey.
	maxGaps = 1000
)

// gaps keeps us from starving the users of the old lock library. For each of that library's keys,
// it records how long we pause before taking the key again.
type gaps struct {
	mu    sync.Mutex
	byKey map[string]time.Duration
}

func (g *gaps) record(key string, held time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.byKey == nil || len(g.byKey) >= maxGaps {
		g.byKey = map[string]time.Duration{} // clearing is fine: a busy key is added again at its next release
	}
	// Holding for 100 ms and pausing for 50 ms leaves a busy key free a third of the time.
	g.byKey[key] = min(held/2, maxGap)
}

func (g *gaps) take(key string) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	gap := g.byKey[key]
	delete(g.byKey, key)
	return gap
}
