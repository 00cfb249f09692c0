package bridge

import (
	"sync"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/lockedcall"
)

// ReportingStore is a store that calls [ReportGuard] when it uses a fence. A lock can warn that it
// guarded no write only if it has such a store.
type ReportingStore interface{ reportsGuards() }

// GuardReporter is embedded to implement [ReportingStore].
type GuardReporter struct{}

func (GuardReporter) reportsGuards() {}

// AnyReportsGuards reports whether one of stores is a [ReportingStore].
func AnyReportsGuards(stores []fencedstore.Claimer) bool {
	for _, store := range stores {
		if _, ok := store.(ReportingStore); ok {
			return true
		}
	}
	return false
}

// RunLocked calls fn, the function of a lock that has claimed at stores. If one of them is an SQL
// store, wrapped handles refuse the writes that fn sends without the lock's context.
func RunLocked(stores []fencedstore.Claimer, fn func()) {
	if AnyReportsGuards(stores) {
		lockedcall.Run(fn)
		return
	}
	fn()
}

// GuardWatch records whether a holder has used any of its fences to guard a call. It is safe for
// concurrent use.
type GuardWatch struct {
	fences  []fencedstore.Fence
	guarded atomic.Bool
}

// watches maps each watched fence to its GuardWatch. The GuardWatch cannot travel in the lock's
// context, because a call such as InTx takes the fence as an argument, and may use any context.
var (
	watchesMu sync.RWMutex
	watches   = make(map[fencedstore.Fence]*GuardWatch)
)

// WatchGuards starts recording whether any of the fences is used to guard a call. The GuardWatch
// stays in memory until [GuardWatch.Stop].
func WatchGuards(fences []fencedstore.Fence) *GuardWatch {
	w := &GuardWatch{fences: fences}
	watchesMu.Lock()
	defer watchesMu.Unlock()
	for _, f := range fences {
		watches[f] = w
	}
	return w
}

// Guarded reports whether [ReportGuard] was called with any of the fences while w watched them.
func (w *GuardWatch) Guarded() bool { return w.guarded.Load() }

// Stop unregisters w, so that later calls of [ReportGuard] no longer affect it.
func (w *GuardWatch) Stop() {
	watchesMu.Lock()
	defer watchesMu.Unlock()
	for _, f := range w.fences {
		delete(watches, f)
	}
}

// ReportGuard records that fences were used to guard a call, even if the call then fails. Their
// locks will not warn that they guarded no write.
func ReportGuard(fences ...fencedstore.Fence) {
	if len(fences) == 0 {
		return
	}
	watchesMu.RLock()
	defer watchesMu.RUnlock()
	for _, f := range fences {
		if w := watches[f]; w != nil {
			w.guarded.Store(true)
		}
	}
}
