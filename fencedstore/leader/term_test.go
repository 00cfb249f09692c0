package leader_test

import (
	"context"
	"errors"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

func TestUnknownOutcomeEndsTheTerm(t *testing.T) {
	t.Parallel()
	store := memstore.New()
	fencer := newFencer(t, store)
	for range 3 { // a first call, and calls after a spent term
		wantErr(t, fencer.Do(t.Context(), leading, func(ctx context.Context, f fencedstore.Fence) error {
			return store.Write(ctx, f, "k", nil)
		}), nil)
		err := fencer.Do(t.Context(), leading, func(ctx context.Context, f fencedstore.Fence) error {
			child, cancel := context.WithCancel(ctx)
			defer cancel()
			_ = fencedstore.ReportWrite(t.Context(), &fencedstore.UnknownOutcomeError{Op: "write", Fence: f})
			wantErr(t, ctx.Err(), context.Canceled)
			wantErr(t, context.Cause(ctx), fencedstore.ErrUnknownOutcome)
			<-child.Done()
			wantErr(t, store.Write(t.Context(), f, "k", nil), fencedstore.ErrUnknownOutcome)
			return nil
		})
		wantErr(t, err, fencedstore.ErrUnknownOutcome)
	}
}

func TestContextOfATermOutlivesDoUntilTheLeadershipEnds(t *testing.T) {
	t.Parallel()
	type callKey struct{}
	deposed := errors.New("deposed")
	leadership, resign := context.WithCancelCause(t.Context())
	defer resign(nil)
	fencer := newFencer(t, memstore.New())
	var terms []context.Context
	for call := range 2 {
		wantErr(t, fencer.Do(context.WithValue(leadership, callKey{}, call), leading, func(ctx context.Context, _ fencedstore.Fence) error {
			terms = append(terms, ctx)
			return nil
		}), nil)
	}
	for call, ctx := range terms {
		if ctx.Err() != nil || ctx.Value(callKey{}) != call {
			t.Errorf("call %d: got the error %v and the value %v", call, ctx.Err(), ctx.Value(callKey{}))
		}
	}
	resign(deposed)
	for _, ctx := range terms {
		wantErr(t, context.Cause(ctx), deposed)
	}
}

func TestSpentTermIsACancellationOnlyIfTheCallerHasCanceled(t *testing.T) {
	t.Parallel()
	for _, callerCancels := range []bool{false, true} {
		for _, returnsWrite := range []bool{false, true} {
			leadership, cancel := context.WithCancel(t.Context())
			err := newFencer(t, memstore.New()).Do(leadership, leading, func(ctx context.Context, f fencedstore.Fence) error {
				err := fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Op: "write", Fence: f})
				if callerCancels {
					cancel()
				}
				if returnsWrite {
					return errors.Join(err, ctx.Err())
				}
				return ctx.Err()
			})
			cancel()
			_, isUnknown := errors.AsType[*fencedstore.UnknownOutcomeError](err)
			if !isUnknown || errors.Is(err, context.Canceled) != callerCancels {
				t.Errorf("got %v, want an unknown outcome, which matches context.Canceled: %v", err, callerCancels)
			}
		}
	}
}

func TestInterruptedClaimOfDoIsNoUnknownOutcome(t *testing.T) {
	t.Parallel()
	for name, refuse := range map[string]func(fencedstore.Fence) error{
		"the first claim":           nil,
		"the claim after a refusal": func(f fencedstore.Fence) error { return &fencedstore.StaleError{Fence: f, Newest: f.ID + 1} },
		"the check of a lost claim": func(f fencedstore.Fence) error { return &fencedstore.NotClaimedError{Fence: f} },
	} {
		ctx, cancel := context.WithCancel(t.Context())
		isSilent := refuse == nil
		store := claimFunc(func(_ context.Context, f fencedstore.Fence) error {
			if !isSilent {
				return nil
			}
			cancel()
			return &fencedstore.UnknownOutcomeError{Op: "claim", Fence: f, Err: ctx.Err()}
		})
		err := newFencer(t, store).Do(ctx, leading, func(_ context.Context, f fencedstore.Fence) error {
			isSilent = true
			return refuse(f)
		})
		cancel()
		_, hasDetails := errors.AsType[*fencedstore.UnknownOutcomeError](err)
		if !errors.Is(err, context.Canceled) || errors.Is(err, fencedstore.ErrUnknownOutcome) || hasDetails {
			t.Errorf("%s: got %v, want context.Canceled without an unknown outcome", name, err)
		}
	}
}
