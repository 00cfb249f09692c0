// Package guardwatch tells a lock whether an SQL store of this process has guarded a call with the
// lock's fence. It finds the lock by the fence, because a call such as InTx takes the fence as an
// argument, and may have any context.
package guardwatch

import (
	"sync"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore"
)

// Store is a store whose guards call [Report].
type Store interface{ reportsGuards() }

// Reporter is embedded to implement [Store].
type Reporter struct{}

func (Reporter) reportsGuards() {}

// AllReport reports whether each of stores is a [Store].
func AllReport(stores []fencedstore.Claimer) bool {
	for _, store := range stores {
		if _, ok := store.(Store); !ok {
			return false
		}
	}
	return true
}

// Watch waits for a guard with any fence of one lock or set. It is safe for concurrent use.
type Watch struct {
	fences  []fencedstore.Fence
	guarded atomic.Bool
}

var (
	mu      sync.RWMutex
	watches = make(map[fencedstore.Fence]*Watch)
)

// Start begins to watch fences. The Watch stays in memory until [Watch.Stop].
func Start(fences []fencedstore.Fence) *Watch {
	w := &Watch{fences: fences}
	mu.Lock()
	defer mu.Unlock()
	for _, f := range fences {
		watches[f] = w
	}
	return w
}

// Guarded reports whether a fence was reported between Start and Stop.
func (w *Watch) Guarded() bool { return w.guarded.Load() }

// Stop ends the Watch.
func (w *Watch) Stop() {
	mu.Lock()
	defer mu.Unlock()
	for _, f := range w.fences {
		delete(watches, f)
	}
}

// Report notes that fences guard a call, whatever the call's result will be.
func Report(fences ...fencedstore.Fence) {
	if len(fences) == 0 {
		return
	}
	mu.RLock()
	defer mu.RUnlock()
	for _, f := range fences {
		if w := watches[f]; w != nil {
			w.guarded.Store(true)
		}
	}
}
