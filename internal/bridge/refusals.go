package bridge

import (
	"sync"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/refusals"
)

// recentRefusals has the fences that the stores of this process have recently refused. Each lock
// polls it after a renewal, and logs a warning if it finds its own fence.
var recentRefusals refusalCache

// ReportRefusal caches err if it is a store's refusal of a fence. The fence's lock later finds it
// through [LastRefusal], and logs a warning.
func ReportRefusal(err error) {
	if f, _, refused := refusals.As(err); refused {
		recentRefusals.add(CloneFence(f), CloneRefusal(err))
	}
}

// LastRefusal returns the last refusal of f that is still remembered, or nil.
func LastRefusal(f fencedstore.Fence) error { return recentRefusals.get(f) }

const refusalCacheSize = 1024

// refusalCache remembers recently refused fences: at least the last refusalCacheSize, and at most
// twice as many. It is safe for concurrent use.
type refusalCache struct {
	mu                sync.Mutex
	current, previous map[fencedstore.Fence]error
}

func (c *refusalCache) add(f fencedstore.Fence, refusal error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil || len(c.current) == refusalCacheSize {
		c.previous = c.current
		c.current = make(map[fencedstore.Fence]error)
	}
	c.current[f] = refusal
}

func (c *refusalCache) get(f fencedstore.Fence) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if refusal, found := c.current[f]; found {
		return refusal
	}
	return c.previous[f]
}
