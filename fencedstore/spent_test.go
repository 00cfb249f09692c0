package fencedstore_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

func loseWrite(ctx context.Context, f fencedstore.Fence) {
	_ = fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Op: "write", Fence: f})
}

func wantSpent(ctx context.Context, t *testing.T, what string, f fencedstore.Fence, want bool) {
	t.Helper()
	err := fencedstore.CheckSpent(ctx, f)
	if (err != nil) != want || errors.Is(err, fencedstore.ErrUnknownOutcome) != want {
		t.Errorf("%s: got %v, want it spent: %t", what, err, want)
	}
}

func TestWriteSpendsEveryFenceOfItsContext(t *testing.T) {
	t.Parallel()
	outer := fencedstore.Fence{Resource: "outer", ID: 1, Holder: "h"}
	inner := fencedstore.Fence{Resource: "inner", ID: 1, Holder: "h"}
	next := fencedstore.Fence{Resource: "inner", ID: 2, Holder: "h"}
	outerCtx := fencedstore.NewContext(t.Context(), outer)
	innerCtx := fencedstore.NewContext(outerCtx, inner)
	write, cancel := context.WithCancel(innerCtx)
	defer cancel()
	wantSpent(write, t, "before the write", inner, false)
	loseWrite(write, inner)

	wantSpent(innerCtx, t, "the write's fence", inner, true)
	wantSpent(context.WithoutCancel(write), t, "without cancellation", inner, true)
	wantSpent(outerCtx, t, "the outer fence", outer, true)
	wantSpent(fencedstore.NewContext(outerCtx, next), t, "the outer fence around a new one", outer, true)
	wantSpent(fencedstore.NewContext(t.Context(), next), t, "a new fence", next, false)
}

// Each round stands for a user's test, which has its own store and the package's constant fence.
func TestTestsThatShareAConstantFenceAreIndependent(t *testing.T) {
	t.Parallel()
	f := fencedstore.Fence{Resource: "constant", ID: 1, Holder: fencedstore.NewHolder()}
	for _, ctx := range []context.Context{fencedstore.NewContext(t.Context(), f), t.Context(), fencedstore.NewContext(t.Context(), f), t.Context()} {
		store := memstore.New()
		if err := errors.Join(store.Claim(ctx, f), store.Write(ctx, f, "k", nil)); err != nil {
			t.Error(err)
		}
		loseWrite(ctx, f)
	}
}

func TestRefusalOfASpentFenceRaisesNoSecondAlert(t *testing.T) {
	t.Parallel()
	f := fencedstore.Fence{Resource: t.Name(), ID: 1, Holder: "h"}
	var alerts atomic.Int32
	defer fencedstore.Observe(fencedstore.Observer{OutcomeUnknown: func(_ context.Context, err *fencedstore.UnknownOutcomeError) {
		if err.Fence == f {
			alerts.Add(1)
		}
	}})()
	ctx := fencedstore.NewContext(t.Context(), f)
	loseWrite(ctx, f)
	err := fencedstore.ReportWrite(ctx, fencedstore.CheckSpent(ctx, f))
	if !errors.Is(err, fencedstore.ErrUnknownOutcome) || alerts.Load() != 1 {
		t.Errorf("got %v and %d alerts, want an unknown outcome and 1", err, alerts.Load())
	}
}

func TestFenceThatIsSpentDuringATransactionInMemoryWritesNothing(t *testing.T) {
	t.Parallel()
	store := memstore.New()
	f := fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}
	ctx := fencedstore.NewContext(t.Context(), f)
	if err := store.Claim(ctx, f); err != nil {
		t.Fatal(err)
	}
	err := store.InTx(ctx, f, func(tx *memstore.Tx) error {
		defer loseWrite(ctx, f)
		return tx.Write("k", nil)
	})
	if keys := store.Keys(""); !errors.Is(err, fencedstore.ErrUnknownOutcome) || len(keys) > 0 {
		t.Errorf("got %v and the keys %q, want an unknown outcome and none", err, keys)
	}
}
