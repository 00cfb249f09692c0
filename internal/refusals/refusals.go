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

// As finds a store's refusal in err, and returns the refused fence and the ID of the store's mark.
// ok is false for an ErrUnknownOutcome, even if it wraps a refusal.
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

// ClaimLost reports whether any of the stores no longer accepts f. After a refused write, it tells
// a leader whether its own claim is gone, or the refusal came from an unrelated store.
//
// reportedMark is the newest fence ID according to that refusal. The caller must have confirmed
// that it is still the leader.
func ClaimLost(ctx context.Context, stores []fencedstore.Claimer, f fencedstore.Fence, reportedMark int64) (bool, error) {
	holder := sha256.Sum256([]byte("probe of " + f.Holder)) // deterministic, so that a retry sends the same probe
	probe := fencedstore.Fence{Resource: f.Resource, ID: f.ID, Holder: hex.EncodeToString(holder[:16])}
	probeCtx := fencedstore.WithTenures(ctx, fencedstore.Tenure{Fence: probe, Lease: fencedstore.LeaseOf(ctx, f)})
	for _, s := range stores {
		// A Claimer has no method to read the mark, but a refusal reveals it. Provoke a refusal
		// with a trial claim that has our ID and a different holder.
		err := s.Claim(probeCtx, probe)
		_, mark, refused := As(err)
		switch {
		case err != nil && !refused:
			return false, err
		case refused && mark != f.ID:
			return true, nil
		case refused && reportedMark != f.ID:
			// The store's mark still has our ID, so assume that our claim is intact.
			//
			// If s is a service with several stores, one of them may have lost our claim. We find
			// that out later:
			//  1. Our trial claim has just set that store's mark to f.ID.
			//  2. That store refuses the leader's next write, and reports f.ID as its mark.
			//  3. ClaimLost runs again with reportedMark == f.ID, and skips this case.
			continue
		}
		// The trial claim was inconclusive, so claim f itself. Success means that our claim is
		// intact, or that the store ignores this resource. A refusal means that our claim is gone:
		//   - the store lost it, and then accepted the trial claim in its place
		//   - another holder has claimed f.ID
		//   - Forget has deleted the mark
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
