package bridge

import (
	"errors"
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

// CloneRefusal returns a copy of the store's refusal in err, with a cloned fence. It returns any
// other error unchanged.
func CloneRefusal(err error) error {
	if e, ok := errors.AsType[*fencedstore.StaleError](err); ok {
		return &fencedstore.StaleError{Fence: CloneFence(e.Fence), Newest: e.Newest}
	}
	if e, ok := errors.AsType[*fencedstore.FenceReusedError](err); ok {
		return &fencedstore.FenceReusedError{Fence: CloneFence(e.Fence)}
	}
	if e, ok := errors.AsType[*fencedstore.NotClaimedError](err); ok {
		return &fencedstore.NotClaimedError{Fence: CloneFence(e.Fence), Newest: e.Newest}
	}
	return err
}
