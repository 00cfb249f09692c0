package fencedstore

import (
	"slices"
	"sync"
)

// maxLinearSearch is the most tenures that are searched without an index.
const maxLinearSearch = 16

// tenures is the value of contextKey. It links to the enclosing tenures, so that adding a fence
// to a large set copies nothing. It is safe for concurrent use.
type tenures struct {
	inner  []Tenure // the innermost lock or set; never empty
	parent *tenures // nil for the outermost

	flattenOnce sync.Once
	flattened   []Tenure

	indexOnce  sync.Once
	byResource map[string][]Tenure // index of inner; built on first use
}

// outer returns the enclosing tenures that no later one has replaced, outermost first. The
// caller must not modify the slice.
func (ts *tenures) outer() []Tenure {
	if ts.parent == nil {
		return nil
	}
	ts.flattenOnce.Do(func() {
		replaced := make(map[string]bool, len(ts.inner))
		for level := ts; level.parent != nil; level = level.parent {
			for _, t := range level.inner {
				replaced[t.Fence.Resource] = true
			}
			for _, t := range slices.Backward(level.parent.inner) {
				if !replaced[t.Fence.Resource] && t.Fence.Validate() == nil { // no store has claimed a malformed fence
					ts.flattened = append(ts.flattened, t)
				}
			}
		}
		slices.Reverse(ts.flattened)
	})
	return ts.flattened
}

// find returns the lease of f and whether f is an outer fence. The lease is nil if f is missing
// or was replaced. ts may be nil.
func (ts *tenures) find(f Fence) (lease Lease, isOuter bool) {
	for level := ts; level != nil; level = level.parent {
		replaced := false
		for _, t := range level.candidates(f.Resource) {
			if t.Fence == f {
				return t.Lease, level != ts
			}
			if t.Fence.Resource == f.Resource {
				replaced = true
			}
		}
		if replaced {
			break
		}
	}
	return nil, false
}

// candidates returns the tenures to search for resource: all of ts.inner if it is short, and
// otherwise the matches from an index.
func (ts *tenures) candidates(resource string) []Tenure {
	if len(ts.inner) <= maxLinearSearch {
		return ts.inner
	}
	ts.indexOnce.Do(func() {
		ts.byResource = make(map[string][]Tenure, len(ts.inner))
		for _, t := range ts.inner {
			ts.byResource[t.Fence.Resource] = append(ts.byResource[t.Fence.Resource], t)
		}
	})
	return ts.byResource[resource]
}
