package bridge

import (
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
)

func TestWatchSeesOnlyItsOwnFencesAndLeavesNothing(t *testing.T) {
	first := fencedstore.Fence{Resource: "a", ID: 1, Holder: "one"}
	last := fencedstore.Fence{Resource: "b", ID: 1, Holder: "one"}
	w := WatchGuards([]fencedstore.Fence{first, last})

	ReportGuard(fencedstore.Fence{Resource: "a", ID: 1, Holder: "other"}, fencedstore.Fence{Resource: "a", ID: 2, Holder: "one"})
	if w.Guarded() {
		t.Error("the fence of another lock has counted")
	}
	ReportGuard(last)
	if !w.Guarded() {
		t.Error("the last fence of the set has not counted")
	}
	w.Stop()
	if len(watches) != 0 {
		t.Errorf("%d fences are still watched", len(watches))
	}
}
