package legacy

import (
	"sync"
	"time"
)

const (
	// maxGap is the longest pause of redsync between two tries.
	maxGap = 250 * time.Millisecond
	// maxGaps bounds the resources that are remembered.
	maxGaps = 1000
)

// gaps remembers what this process owes old callers: half the time for which it last held each
// key. If all processes pay that, a busy key is free for a third of the time.
type gaps struct {
	mu    sync.Mutex
	byKey map[string]time.Duration
}

func (g *gaps) record(key string, held time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.byKey == nil || len(g.byKey) >= maxGaps {
		g.byKey = map[string]time.Duration{} // busy keys are back after one turn
	}
	g.byKey[key] = min(held/2, maxGap)
}

func (g *gaps) take(key string) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	gap := g.byKey[key]
	delete(g.byKey, key)
	return gap
}
