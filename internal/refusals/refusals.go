// Package refusals recognizes a store's refusal of a fence, and finds out whether a leader has
// lost its claim. Locker.Elect and leader.Fencer share these rules.
package refusals

import (
	"context"
	"errors"

	"github.com/fenced-go/fenced/fencedstore"
)

// As returns the fence that err refuses, and the ID of the store's mark. An unknown outcome is no
// refusal, whatever it wraps.
func As(err error) (f fencedstore.Fence, newest int64, ok bool) {
	if errors.Is(err, fencedstore.ErrUnknownOutcome) {
		return f, 0, false
	}
	if e, ok := errors.AsType[*fencedstore.StaleError](err); ok {
		return e.Fence, e.Newest, true
	}
	if e, ok := errors.AsType[*fencedstore.FenceReusedError](err); ok {
		return e.Fence, e.Fence.ID, true
	}
	if e, ok := errors.AsType[*fencedstore.NotClaimedError](err); ok {
		return e.Fence, e.Newest, true
	}
	return f, 0, false
}

// ClaimLost reports whether one of stores no longer accepts the fence that refusal names. If not,
// the refusal came from another store. The caller must have confirmed that it is still the leader.
//
// A Claimer cannot be asked for its mark, so ClaimLost claims the ID below the fence: a refusal
// names the mark and changes nothing. That claim has the lease that ctx has for the fence.
func ClaimLost(ctx context.Context, stores []fencedstore.Claimer, refusal error) (bool, error) {
	f, reportedMark, _ := As(refusal)
	probe := fencedstore.Fence{Resource: f.Resource, ID: f.ID - 1, Holder: fencedstore.NewHolder()}
	probeCtx := fencedstore.WithTenures(ctx, fencedstore.Tenure{Fence: probe, Lease: fencedstore.LeaseOf(ctx, f)})
	for _, s := range stores {
		err := s.Claim(probeCtx, probe)
		_, mark, refused := As(err)
		if err != nil && !refused {
			return false, err
		}
		if mark != f.ID {
			return true, nil
		}
	}
	if reportedMark != f.ID {
		return false, nil
	}
	// Some mark with this ID is another holder's, or the floor after Forget. Only f itself can tell.
	return anyRefuses(ctx, stores, f)
}

// anyRefuses repeats the claim of f. All marks must have the ID of f, or it would restore a lost claim.
func anyRefuses(ctx context.Context, stores []fencedstore.Claimer, f fencedstore.Fence) (bool, error) {
	for _, s := range stores {
		err := s.Claim(ctx, f)
		if _, _, refused := As(err); refused {
			return true, nil
		}
		if err != nil {
			return false, err
		}
	}
	return false, nil
}
