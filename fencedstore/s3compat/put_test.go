package s3compat_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

// The register stores only a hash of Fence.Holder. Someone who can read the bucket must not be able
// to write by using that hash as the holder.
func TestTheStoredHashIsNoHolder(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	s := s3test.Open(t, srv, &s3compat.Options{Prefix: "p"})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	register, _ := naive{t: t, api: srv.Client(), srv: srv, dir: "p/invoices/"}.get("register")
	_, rest, _ := strings.Cut(register, `"holder":"`)
	hash, _, ok := strings.Cut(rest, `"`)
	if !ok || len(hash) != 64 || strings.Contains(register, s3test.Alice) {
		t.Fatalf("got the register %s, want a hash of 64 digits in place of the holder", register)
	}
	forged := s3test.Open(t, srv, &s3compat.Options{Prefix: "p"})
	s3test.WantErr(t, "claim", forged.Claim(t.Context(), s3test.By(hash, 5)), fencedstore.ErrFenceReused)
	s3test.WantErr(t, "put", forged.Put(t.Context(), s3test.By(hash, 5), "k", strings.NewReader("x"), nil), fencedstore.ErrFenceReused)
}

// sizes has value sizes for each way of storing a value: inline, single PUT and multipart upload.
var sizes = map[string]int{
	"empty": 0, "small": 100, "largest inline": s3compat.DefaultInlineLimit, "smallest object": s3compat.DefaultInlineLimit + 1,
	"one part less a byte": s3compat.MinPartSize - 1, "one part": s3compat.MinPartSize, "two parts": s3compat.MinPartSize + 1,
	"three parts": 3 * s3compat.MinPartSize,
}

func TestValuesOfEverySizeObeyTheSameRules(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	for name, n := range sizes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := s3test.Open(t, srv, &s3compat.Options{Prefix: name, PartSize: s3compat.MinPartSize})
			value, other := s3test.Pattern(n), s3test.Pattern(n+1)
			err := s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", bytes.NewReader(value), nil)
			s3test.WantErr(t, "put before any claim", err, fencedstore.ErrNotClaimed)
			s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
			s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", value)
			if o := s3test.WantValue(t, s, "k", value); o.FenceID != 5 {
				t.Errorf("got fence %d, want 5", o.FenceID)
			}
			s3test.Claim(t, s, s3test.By(s3test.Bob, 6))
			s3test.WantErr(t, "older put", s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", bytes.NewReader(other), nil), fencedstore.ErrStale)
			s3test.WantErr(t, "put of an equal fence", s.Put(t.Context(), s3test.By(s3test.Alice, 6), "k", bytes.NewReader(other), nil), fencedstore.ErrFenceReused)
			s3test.WantErr(t, "put above", s.Put(t.Context(), s3test.By(s3test.Bob, 7), "k", bytes.NewReader(other), nil), fencedstore.ErrNotClaimed)
			s3test.WantValue(t, s, "k", value)
			s3test.Put(t, s, s3test.By(s3test.Bob, 6), "k", other)
			s3test.WantValue(t, s, "k", other)
			if err := s.Delete(t.Context(), s3test.By(s3test.Bob, 6), "k"); err != nil {
				t.Fatal(err)
			}
			_, err = s.Get(t.Context(), s3test.Resource, "k", nil)
			s3test.WantErr(t, "get of what was deleted", err, fencedstore.ErrNotFound)
			s3test.WantErr(t, "older put after the deletion", s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", bytes.NewReader(value), nil), fencedstore.ErrStale)
		})
	}
}
