package s3test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

// Putting returns a call that puts key.
func Putting(ctx context.Context, s *s3compat.Store, f fencedstore.Fence, key string) func() error {
	return func() error { return s.Put(ctx, f, key, strings.NewReader(key), nil) }
}

// Send uploads as somebody without credentials does.
func Send(t *testing.T, u s3compat.Upload, body []byte) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), u.Method, u.URL, bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header = u.Header.Clone()
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	return resp.StatusCode
}

// Uploaded is an upload of alice's tenure that is to be committed.
func Uploaded(t *testing.T, s *s3compat.Store) s3compat.Upload {
	t.Helper()
	u, err := s.PresignPut(t.Context(), By(Alice, 5), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	if got := Send(t, u, Pattern(30_000)); got != http.StatusOK {
		t.Fatalf("upload: %d", got)
	}
	return u
}

// Pattern is n bytes that compress and repeat badly.
func Pattern(n int) []byte {
	b := make([]byte, n)
	rnd := rand.NewChaCha8([32]byte{byte(n), byte(n >> 8), byte(n >> 16)})
	_, _ = rnd.Read(b)
	return b
}

// Put stores a value.
func Put(tb testing.TB, s *s3compat.Store, f fencedstore.Fence, key string, value []byte) {
	tb.Helper()
	if err := s.Put(tb.Context(), f, key, bytes.NewReader(value), nil); err != nil {
		tb.Fatal(err)
	}
}

// Claim claims f.
func Claim(tb testing.TB, s *s3compat.Store, f fencedstore.Fence) {
	tb.Helper()
	if err := s.Claim(tb.Context(), f); err != nil {
		tb.Fatal(err)
	}
}

// Many is more keys than a register has room for.
const Many = 6500

// ManyKey is the key of one of [Many] values.
func ManyKey(i int) string { return fmt.Sprintf("statements/%05d", i) }

// Fill gives a resource more entries than fit its register. Some are inline.
func Fill(tb testing.TB, s *s3compat.Store, f fencedstore.Fence) {
	tb.Helper()
	err := s.Update(tb.Context(), f, func(b *s3compat.Batch) error {
		for i := range Many {
			if err := b.Put(tb.Context(), ManyKey(i), strings.NewReader(fmt.Sprint(i)), nil); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		tb.Fatal(err)
	}
}
