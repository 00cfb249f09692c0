package storetest

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
)

// testReports runs the test that Harness.Reports enables. It is not a Case, because the contract
// does not require stores to report writes.
func testReports(t *testing.T, h Harness) {
	t.Helper()
	name := fencedstore.NewHolder() // a unique resource name, because observers also see other tests' writes
	var refusals, unknowns atomic.Int32
	count := func(n *atomic.Int32, f fencedstore.Fence) {
		if f.Resource == name {
			n.Add(1)
		}
	}
	defer fencedstore.Observe(fencedstore.Observer{
		WriteRefused:   func(_ context.Context, f fencedstore.Fence, _ error) { count(&refusals, f) },
		OutcomeUnknown: func(_ context.Context, err *fencedstore.UnknownOutcomeError) { count(&unknowns, err.Fence) },
	})()
	expect := func(what string, err, want error, reports [2]int32) {
		if got := [2]int32{refusals.Swap(0), unknowns.Swap(0)}; !errors.Is(err, want) || got != reports {
			t.Errorf("%s: got %v with refusals and unknown outcomes %v, want %v with %v", what, err, got, want, reports)
		}
	}
	s := h.New(t)
	ctx := t.Context()
	f := on(name, 5, alice)
	value := []byte("v")
	expect("claim", s.Claim(ctx, f), nil, [2]int32{})
	expect("write", s.Write(ctx, f, key, value), nil, [2]int32{})
	expect("stale claim", s.Claim(ctx, on(name, 4, bob)), fencedstore.ErrStale, [2]int32{})
	for id, want := range map[int64]error{4: fencedstore.ErrStale, 5: fencedstore.ErrFenceReused, 6: fencedstore.ErrNotClaimed} {
		expect("refused write", s.Write(ctx, on(name, id, bob), key, value), want, [2]int32{1, 0})
	}
	if h.LoseReply != nil {
		held := fencedstore.NewContext(ctx, f)
		expect("lost write", h.LoseReply(t, s).Write(held, f, key, value), fencedstore.ErrUnknownOutcome, [2]int32{0, 1})
		expect("write that CheckSpent must refuse", s.Write(held, f, key, value), fencedstore.ErrUnknownOutcome, [2]int32{})
		expect("lost claim", h.LoseReply(t, s).Claim(ctx, on(name, 7, bob)), fencedstore.ErrUnknownOutcome, [2]int32{})
	}
}
