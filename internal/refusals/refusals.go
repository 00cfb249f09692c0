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

// ClaimLost reports whether any of the stores no longer accepts f. A leader calls it after a
// refusal of f, since the refusal may have come from an unrelated store. reportedMark is the mark
// in that refusal. The caller must have confirmed that it is still the leader.
//
// A Claimer cannot be asked for its mark, so ClaimLost sends a probe: a claim with the ID and lease
// of f, but another holder. A store that refuses the probe reveals its mark, and changes nothing.
//
// A remote service with several stores reveals only the highest mark, so the first call can miss a
// store that lost the claim. But the probe becomes that store's mark. After the store's next
// refusal, reportedMark is therefore f.ID, which makes ClaimLost claim f itself and see the loss.
func ClaimLost(ctx context.Context, stores []fencedstore.Claimer, f fencedstore.Fence, reportedMark int64) (bool, error) {
	holder := sha256.Sum256([]byte("probe of " + f.Holder)) // deterministic, so that a retry sends the same probe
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
		// The probe was inconclusive:
		//   - If it was accepted, the store has lost the claim, or just ignores this resource.
		//   - If it was refused, the mark has f.ID, but may come from another holder or from Forget.
		//
		// So claim f itself, which succeeds only if f is still the mark or the store ignores the
		// resource. A store that had lost the claim now has the probe as its mark, and refuses f as
		// a reused ID.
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
