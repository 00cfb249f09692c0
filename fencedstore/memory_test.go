package fencedstore_test

import (
	"context"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestParsedFenceOutlivesItsText(t *testing.T) {
	t.Parallel()
	var memory testenv.Buffer
	want := fencedstore.Fence{Resource: "ledger", ID: 7, Holder: "secret"}
	got, err := fencedstore.ParseFence(memory.Lend(want.String()))
	memory.Overwrite()
	if got != want || err != nil {
		t.Errorf("got %s, %v; want %s", got.String(), err, want.String())
	}
}

func TestContextOutlivesTheStringsOfItsFence(t *testing.T) {
	t.Parallel()
	var memory testenv.Buffer
	want := fencedstore.Fence{Resource: "ledger", ID: 7, Holder: "secret"}
	lent := fencedstore.Fence{Resource: memory.Lend(want.Resource), ID: want.ID, Holder: memory.Lend(want.Holder)}
	set := []fencedstore.Tenure{{Fence: fencedstore.Fence{Resource: "other", ID: 1, Holder: "h"}}, {Fence: lent}}
	contexts := map[string]context.Context{
		"NewContext":      fencedstore.NewContext(t.Context(), lent),
		"NewLeaseContext": fencedstore.NewLeaseContext(t.Context(), lent, nil),
		"WithTenures":     fencedstore.WithTenures(t.Context(), set...),
	}
	memory.Overwrite()
	clear(set)
	for name, ctx := range contexts {
		if got, err := fencedstore.FromContext(ctx); got != want || err != nil {
			t.Errorf("%s: got %s, %v; want %s", name, got.String(), err, want.String())
		}
	}
}

func TestContextCopiesAFenceWithoutAHolder(t *testing.T) {
	t.Parallel()
	var memory testenv.Buffer
	ctx := fencedstore.NewContext(t.Context(), fencedstore.Fence{Resource: memory.Lend("ledger")})
	memory.Overwrite()
	if inner, _ := fencedstore.Tenures(ctx); inner[0].Fence.Resource != "ledger" {
		t.Errorf("got %v, want a fence on ledger", inner[0].Fence)
	}
}
