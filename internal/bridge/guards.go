package bridge

import (
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/owners"
	"github.com/fenced-go/fenced/internal/refusals"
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

// Listener is a fence's owner that wants to know what the stores have done with the fence.
type Listener interface {
	// NoteGuard is called for each [ReportGuard] with the owner's holder.
	NoteGuard(f fencedstore.Fence)
	// NoteRefusal gets a store's refusal of f, and may keep the error.
	NoteRefusal(f fencedstore.Fence, refusal error)
}

// ReportGuard tells the locks of fences that the fences were used to guard a call, even if the call
// then fails.
func ReportGuard(fences ...fencedstore.Fence) {
	for _, f := range fences {
		if l, ok := owners.Of(f.Holder).(Listener); ok {
			l.NoteGuard(f)
		}
	}
}

// ReportRefusal tells the lock of a fence if err is a store's refusal of that fence.
func ReportRefusal(err error) {
	f, _, refused := refusals.As(err)
	if !refused {
		return
	}
	if l, ok := owners.Of(f.Holder).(Listener); ok {
		l.NoteRefusal(f, CloneRefusal(err))
	}
}
