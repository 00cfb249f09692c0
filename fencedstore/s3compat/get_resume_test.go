package s3compat_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

// cutting returns a Store with value under "k". The server sends only n bytes of each download, and
// then calls cut.
func cutting(t *testing.T, value []byte, n int, cut func(r *http.Request)) (*s3compat.Store, s3test.Server) {
	t.Helper()
	srv := s3test.NewFake(t)
	s := s3test.Open(t, s3test.Front(t, srv, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		whole := httptest.NewRecorder()
		next.ServeHTTP(whole, r)
		maps.Copy(w.Header(), whole.Header())
		w.WriteHeader(whole.Code)
		if r.Method != http.MethodGet || !strings.Contains(r.URL.Path, "/invoices/d/") || whole.Code >= 300 || whole.Body.Len() <= n {
			_, _ = w.Write(whole.Body.Bytes())
			return
		}
		_, _ = w.Write(whole.Body.Bytes()[:n])
		_ = http.NewResponseController(w).Flush()
		cut(r)
	}), &s3compat.Options{Prefix: "p", AttemptTimeout: time.Second})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", value)
	return s, srv
}

func hangUp(*http.Request) { panic(http.ErrAbortHandler) }

func TestDownloadThatIsCutIsResumed(t *testing.T) {
	t.Parallel()
	value := s3test.Pattern(50_000)
	s, _ := cutting(t, value, 1000, hangUp)
	s3test.WantValue(t, s, "k", value)
	if got, err := readRange(t, s, "k", 100, 4500); err != nil || !bytes.Equal(got, value[100:4600]) {
		t.Errorf("range: got %d bytes, %v; want bytes 100 to 4599 of the value and no error", len(got), err)
	}
}

func TestDownloadThatFallsSilentIsResumed(t *testing.T) {
	t.Parallel()
	value := s3test.Pattern(50_000)
	s, _ := cutting(t, value, 30_000, func(r *http.Request) { <-r.Context().Done() })
	ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
	defer cancel()
	o, err := s.Get(ctx, s3test.Resource, "k", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = o.Body.Close() }()
	if got, err := io.ReadAll(o.Body); err != nil || !bytes.Equal(got, value) {
		t.Errorf("got %d bytes, %v; want the value's %d bytes and no error", len(got), err, len(value))
	}
}

func TestDownloadThatMakesNoProgressIsNotCorrupt(t *testing.T) {
	t.Parallel()
	var cuts atomic.Int64
	s, _ := cutting(t, s3test.Pattern(50_000), 0, func(r *http.Request) { cuts.Add(1); hangUp(r) })
	_, err := readRange(t, s, "k", 0, 0)
	if !errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, s3compat.ErrCorrupt) || cuts.Load() != bucket.MaxTries {
		t.Errorf("got %v after %d tries, want an unexpected EOF after %d", err, cuts.Load(), bucket.MaxTries)
	}
}

func TestDownloadIsNotResumedFromOtherBytes(t *testing.T) {
	t.Parallel()
	for _, length := range []int64{0, 40_000} {
		s, srv := cutting(t, s3test.Pattern(50_000), 30_000, hangUp)
		o, err := s.Get(t.Context(), s3test.Resource, "k", &s3compat.GetOptions{Length: length})
		if err != nil {
			t.Fatal(err)
		}
		s3test.Overwrite(t, srv, s3test.Objects(t, srv, "p/invoices/d/")[0], make([]byte, 50_000))
		s3test.WantErr(t, "read", s3test.Second(io.ReadAll(o.Body)), s3compat.ErrCorrupt)
		s3test.WantErr(t, "close", o.Body.Close(), nil)
	}
}

// The error must not match context.Canceled, which many callers treat as a shutdown and ignore.
func TestDownloadThatIsNeverAnsweredTimesOut(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	writer := s3test.Open(t, srv, &s3compat.Options{Prefix: "p"})
	s3test.Claim(t, writer, s3test.By(s3test.Alice, 5))
	s3test.Put(t, writer, s3test.By(s3test.Alice, 5), "k", s3test.Pattern(50_000))
	silent := s3test.Front(t, srv, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.Contains(r.URL.Path, "/invoices/d/") {
			<-r.Context().Done()
			return
		}
		next.ServeHTTP(w, r)
	})
	reader := s3test.Open(t, silent, &s3compat.Options{Prefix: "p", AttemptTimeout: 300 * time.Millisecond, SettleTimeout: time.Second})

	_, err := readRange(t, reader, "k", 0, 0)
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want a timeout and no cancellation", err)
	}
}
