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

// gaps records how long to leave each legacy key free, so that users of the old library can get it.
// The gap is half the time for which this process last held the key, up to maxGap: after holding a
// key for 100 ms, we wait 50 ms. If all processes do so, a busy key is free for up to a third of
// the time.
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
	g.byKey[key] = min(held/2, maxGap)
}

func (g *gaps) take(key string) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	gap := g.byKey[key]
	delete(g.byKey, key)
	return gap
}
