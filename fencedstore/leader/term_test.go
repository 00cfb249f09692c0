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
