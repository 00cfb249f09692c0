package bridge

import (
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
)

// CloneFence returns a copy of f that shares no memory with f. Use it for a caller's fence that
// outlives the call, because frameworks such as Fiber reuse the memory of a request's strings.
func CloneFence(f fencedstore.Fence) fencedstore.Fence {
	f.Resource = strings.Clone(f.Resource)
	f.Holder = strings.Clone(f.Holder)
	return f
}
