package s3test

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

// Panicked wants fn to panic.
func Panicked(t *testing.T, fn func()) {
	t.Helper()
	defer func() {
		if recover() == nil {
			t.Error("got no panic")
		}
	}()
	fn()
}

// Second is the error of a call with two results.
func Second[T any](_ T, err error) error { return err }

// WantValue wants key to have a value.
func WantValue(tb testing.TB, s *s3compat.Store, key string, want []byte) *s3compat.Object {
	tb.Helper()
	o, err := s.Get(tb.Context(), Resource, key, nil)
	if err != nil {
		tb.Fatal(err)
	}
	defer func() { _ = o.Body.Close() }()
	got, err := io.ReadAll(o.Body)
	if err != nil {
		tb.Fatal(err)
	}
	if !bytes.Equal(got, want) || o.Size != int64(len(want)) {
		tb.Fatalf("%s: got %d bytes, size %d, want %d bytes", key, len(got), o.Size, len(want))
	}
	return o
}

// WantErr wants got to be of the class want.
func WantErr(tb testing.TB, what string, got, want error) {
	tb.Helper()
	if !errors.Is(got, want) {
		tb.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// WantPlain wants no checksum that only AWS understands.
func WantPlain(t *testing.T, what string, r *Request) {
	t.Helper()
	for name := range r.Header {
		if lower := strings.ToLower(name); strings.Contains(lower, "checksum") || strings.Contains(lower, "trailer") {
			t.Errorf("%s: %s %s has %s, and does not go to AWS", what, r.Method, r.Path, name)
		}
	}
}

// NoVerdict wants an error that says nothing about what is stored.
func NoVerdict(t *testing.T, what string, err error) {
	t.Helper()
	for _, verdict := range []error{fencedstore.ErrNotFound, fencedstore.ErrNotClaimed, fencedstore.ErrStale, s3compat.ErrRegisterGone, s3compat.ErrCorrupt} {
		if err == nil || errors.Is(err, verdict) {
			t.Errorf("%s: got %v, want an error that is not %v", what, err, verdict)
		}
	}
}
