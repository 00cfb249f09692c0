package remote_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

func newSet(n, nameLength int) []fencedstore.Tenure {
	set := make([]fencedstore.Tenure, n)
	for i := range set {
		set[i].Fence = fencedstore.Fence{Resource: fmt.Sprintf("%0*d", nameLength, i), ID: 1.8e15, Holder: strings.Repeat("h", 32)}
	}
	return set
}

func FuzzSplitFences(f *testing.F) {
	for _, n := range []uint16{0, 90, 91, 999} {
		f.Add(n, uint16(36))
	}
	f.Add(uint16(99), uint16(29)) // just below the limit of one value
	f.Add(uint16(99), uint16(512))
	f.Fuzz(func(t *testing.T, n, nameLength uint16) {
		set := newSet(int(n%1000)+1, int(nameLength%(fencedstore.MaxResource+1)))
		call, err := remote.NewSplitCall(fencedstore.WithTenures(t.Context(), set...), nil)
		if err != nil {
			t.Fatal(err)
		}
		ctx, err := remote.NewContext(t.Context(), call.Values())
		if inner, _ := fencedstore.Tenures(ctx); !slices.Equal(inner, set) || !call.IsAck(remote.Ack(ctx)) {
			t.Errorf("got %d of %d fences, %v", len(inner), len(set), err)
		}
	})
}

func TestIncompleteOrOversizedSetIsRefused(t *testing.T) {
	t.Parallel()
	call, err := remote.NewSplitCall(fencedstore.WithTenures(t.Context(), newSet(200, 36)...), nil)
	v := call.Values()
	if err != nil || len(v) != 3 {
		t.Fatalf("got %d values, %v", len(v), err)
	}
	var tooMany []string
	for i := range remote.MaxParts + 1 {
		tooMany = append(tooMany, fmt.Sprintf("1:h:%d;part=%d/%d", i, i+1, remote.MaxParts+1))
	}
	for name, values := range map[string][]string{
		"first": v[:1], "last": v[2:], "two": v[:2], "reordered": {v[1], v[0], v[2]}, "merged": {strings.Join(v, ",")},
		"added": {v[0], v[1], v[2], "1:h:r"}, "long": {strings.Repeat(" ", remote.MaxHeader) + v[0], v[1], v[2]}, "too many": tooMany,
	} {
		if _, err := remote.NewContext(t.Context(), values); !errors.Is(err, fencedstore.ErrInvalidFence) {
			t.Errorf("%s: got %v", name, err)
		}
	}
	if _, err := remote.NewSplitCall(fencedstore.WithTenures(t.Context(), newSet(2000, 512)...), nil); !errors.Is(err, fencedstore.ErrInvalidFence) {
		t.Errorf("got %v", err)
	}
}

func TestOnlyKeepsTheNamedAndTheEnclosingFences(t *testing.T) {
	t.Parallel()
	held, err := remote.NewContext(t.Context(), []string{"1:h:a;outer,2:h:b,3:h:c,4:h:d"})
	if err != nil {
		t.Fatal(err)
	}
	for names, want := range map[string]string{"c": "1:h:a;outer,3:h:c", "d b b": "1:h:a;outer,2:h:b,4:h:d", "a": "1:h:a"} {
		ctx, err := remote.Only(held, strings.Fields(names)...)
		if got := headerOf(ctx, t); err != nil || got != want {
			t.Errorf("%s: got %q, %v, want %q", names, got, err, want)
		}
	}
	for names, want := range map[string]error{"b e": fencedstore.ErrNoFence, "": fencedstore.ErrInvalidArgument} {
		if _, err := remote.Only(held, strings.Fields(names)...); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", names, err, want)
		}
	}
}

func errOf[T any](_ T, err error) error { return err }

func TestNilIsAnInvalidArgument(t *testing.T) {
	t.Parallel()
	var none context.Context
	values := []string{"1:h:r"}
	endpoint, err := remote.NewEndpoint([]fencedstore.Claimer{memstore.New()}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, err := range map[string]error{
		"NewCall":    errOf(remote.NewCall(none, nil)),
		"NewClaim":   errOf(remote.NewClaim(none, newSet(1, 1)[0].Fence, nil)),
		"NewContext": errOf(remote.NewContext(none, values)),
		"For":        errOf(remote.For(none, "r")),
		"Only":       errOf(remote.Only(none, "r")),
		"Claim":      errOf(endpoint.Claim(none, values, func(string) error { return nil })),
		"authorize":  errOf(endpoint.Claim(t.Context(), values, nil)),
	} {
		if !errors.Is(err, fencedstore.ErrInvalidArgument) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
