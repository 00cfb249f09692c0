package refusals

import (
	"sync"

	"github.com/fenced-go/fenced/fencedstore"
)

// recent has the fences that the stores of this process have refused. Renewals look their fence up,
// so a lock need not register itself.
var recent cache

// Remember notes err if it is a refusal.
func Remember(err error) {
	if f, _, refused := As(err); refused {
		recent.add(f, err)
	}
}

// Last returns the last refusal of f that is still remembered, or nil.
func Last(f fencedstore.Fence) error { return recent.get(f) }

const cacheSize = 1024

// cache remembers the last cacheSize refused fences, and at most twice as many. It is safe for
// concurrent use.
type cache struct {
	mu                sync.Mutex
	current, previous map[fencedstore.Fence]error
}

func (c *cache) add(f fencedstore.Fence, refusal error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil || len(c.current) == cacheSize {
		c.previous = c.current
		c.current = make(map[fencedstore.Fence]error)
	}
	c.current[f] = refusal
}

func (c *cache) get(f fencedstore.Fence) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if refusal, found := c.current[f]; found {
		return refusal
	}
	return c.previous[f]
}
