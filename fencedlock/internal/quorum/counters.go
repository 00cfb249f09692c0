package quorum

import "sync"

const maxCachedCounters = 1000

// counterCache saves a round of voting when a resource's fence counter is ahead of this host's
// clock. We normally propose the current time as the fence, which the nodes would refuse as too
// low. With the counter cached, we propose counter+1 right away.
type counterCache struct {
	mu    sync.Mutex
	byKey map[string]int64
}

func (c *counterCache) get(key string) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byKey[key]
}

// update raises the cached counter of key to id. An uncached key is added only if a node has
// refused our fence as too low (wasBehind).
func (c *counterCache) update(key string, id int64, wasBehind bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old, cached := c.byKey[key]
	switch {
	case id <= old || (!cached && !wasBehind):
		return
	case c.byKey == nil:
		c.byKey = make(map[string]int64)
	case !cached && len(c.byKey) >= maxCachedCounters:
		for victim := range c.byKey {
			delete(c.byKey, victim)
			break
		}
	}
	c.byKey[key] = id
}
