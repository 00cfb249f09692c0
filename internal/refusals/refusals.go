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
// refused write, since the refusal may have come from an unrelated store. reportedMark is the
// newest fence ID according to that refusal. The caller must have confirmed that it is still the
// leader.
//
// A Claimer has no read method, so ClaimLost sends a trial claim with the ID of f but another
// holder. A store that still has our claim refuses the trial claim, and reports f.ID as its mark.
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
			// The store's mark still has our ID, so assume that our claim is intact.
			//
			// This can be wrong if s is a service with several stores, and only one of them lost
			// our claim. A later call catches that: the trial claim has set that store's mark to
			// f.ID, so its next refusal makes reportedMark equal f.ID.
			continue
		}
		// We still cannot tell whether the mark is ours, so claim f itself. The store accepts f if
		// our claim is intact, or if it ignores this resource. It refuses f if:
		//   - it had lost our claim, so that the trial claim above took over f.ID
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
