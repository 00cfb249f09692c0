// Package refusals makes and recognizes the errors with which a store refuses a fence. For
// Locker.Elect and leader.Fencer, it also finds out whether a refused leader has lost its claim.
package refusals

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"

	"github.com/fenced-go/fenced/fencedstore"
)

// New returns the error for a fence that is not the newest claim. newest is that claim's ID.
func New(f fencedstore.Fence, newest int64) error {
	switch {
	case newest > f.ID:
		return &fencedstore.StaleError{Fence: f, Newest: newest}
	case newest == f.ID:
		return &fencedstore.FenceReusedError{Fence: f}
	default:
		return &fencedstore.NotClaimedError{Fence: f, Newest: newest}
	}
}

// Is reports whether [As] finds a refusal in err.
func Is(err error) bool {
	_, _, refused := As(err)
	return refused
}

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

// ClaimLost reports whether one of stores no longer accepts f. If not, the refusal that has named
// reportedMark came from another store. The caller must have confirmed that it is still the leader.
//
// A Claimer cannot be asked for its mark, so ClaimLost claims the ID of f for another holder, with
// the lease that ctx has for f. A refusal names the mark and changes nothing. A service with several
// stores names only the highest mark. But a store that has lost the claim accepts the probe, so its
// next refusal of f is recognized.
func ClaimLost(ctx context.Context, stores []fencedstore.Claimer, f fencedstore.Fence, reportedMark int64) (bool, error) {
	holder := sha256.Sum256([]byte("probe of " + f.Holder)) // the same after a lost reply
	probe := fencedstore.Fence{Resource: f.Resource, ID: f.ID, Holder: hex.EncodeToString(holder[:16])}
	probeCtx := fencedstore.WithTenures(ctx, fencedstore.Tenure{Fence: probe, Lease: fencedstore.LeaseOf(ctx, f)})
	for _, s := range stores {
		err := s.Claim(probeCtx, probe)
		_, mark, refused := As(err)
		switch {
		case err != nil && !refused:
			return false, err
		case refused && mark != f.ID:
			return true, nil
		case refused && reportedMark != f.ID:
			continue
		}
		// A store accepts the probe if it has lost the claim, or if it ignores the resource. And a mark
		// with this ID may be another holder's, or the floor after Forget. Only f itself can tell. Its
		// claim cannot restore a lost one, because the mark already has its ID.
		err = s.Claim(ctx, f)
		if Is(err) {
			return true, nil
		}
		if err != nil {
			return false, err
		}
	}
	return false, nil
}
