package fencedlock

import (
	"context"
	"log/slog"
	"sync"

	"github.com/fenced-go/fenced/fencedstore"
)

const refusedWarning = "the lock is still held, but a store has refused its fence: " +
	"after fenced raise, fenced forget or a restore, release the lock and acquire it again; " +
	"otherwise check that the store is among the lock's Stores"

// warnIfRefused follows a renewal. It logs only once for each lock. Many locks may be refused at
// once, so the default logger gets only some.
func (k *Lock) warnIfRefused(fenceID int64) {
	refusal := recentRefusals.get(k.events().fence(fenceID))
	if refusal == nil || k.Err() != nil || k.refusalLogged.Swap(true) {
		return
	}
	hasLogger := k.locker.opts.Logger != noLogger
	if hasLogger || k.locker.refusedWarnings.Allow(k.fence.Resource, k.locker.now().Mono) {
		k.events().warnOfMistake(refusedWarning, fenceID, slog.Any("err", refusal))
	}
}

// recentRefusals has the fences that the stores of this process have refused. Renewals look their
// fence up, so a lock need not register itself.
var recentRefusals refusalCache

var observeRefusals = sync.OnceFunc(func() {
	fencedstore.Observe(fencedstore.Observer{WriteRefused: recentRefusals.add})
})

const refusalCacheSize = 1024

// refusalCache remembers the last refusalCacheSize refused fences, and at most twice as many. It is
// safe for concurrent use.
type refusalCache struct {
	mu                sync.Mutex
	current, previous map[fencedstore.Fence]error
}

func (c *refusalCache) add(_ context.Context, f fencedstore.Fence, refusal error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil || len(c.current) == refusalCacheSize {
		c.previous = c.current
		c.current = make(map[fencedstore.Fence]error)
	}
	c.current[f] = refusal
}

// get returns the last refusal of f, or nil.
func (c *refusalCache) get(f fencedstore.Fence) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if refusal, found := c.current[f]; found {
		return refusal
	}
	return c.previous[f]
}
