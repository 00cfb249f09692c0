package s3compat_test

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

// A bit of the body is flipped in transit. The request's checksum must reveal that, because a
// signature need not cover the body.
func TestWriteThatIsDamagedOnTheWayIsSentAgain(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		path string
		size int
	}{
		"register": {"/register", 100},
		"object":   {"/d/", 20_000},
		"part":     {"/d/", s3compat.MinPartSize + 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var armed atomic.Bool
			s := s3test.Open(t, s3test.Front(t, s3test.NewFake(t), func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if r.Method == http.MethodPut && strings.Contains(r.URL.Path, c.path) && armed.Swap(false) {
					s3test.FlipBit(r)
				}
				next.ServeHTTP(w, r)
			}), &s3compat.Options{PartSize: s3compat.MinPartSize})
			s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
			armed.Store(true)
			s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", s3test.Pattern(c.size))
			if armed.Load() {
				t.Error("nothing was damaged")
			}
			s3test.WantValue(t, s, "k", s3test.Pattern(c.size))
			s3test.Claim(t, s, s3test.By(s3test.Bob, 6))
		})
	}
}

// writeEveryKind opens a Store and makes it send every kind of write request.
func writeEveryKind(t *testing.T, srv s3test.Server, opts s3compat.Options) *s3compat.Store {
	t.Helper()
	opts.PartSize = s3compat.MinPartSize
	s := s3test.Open(t, srv, &opts)
	if report := s.Report().String(); !strings.Contains(report, "it heard 412") {
		t.Errorf("the half-sent write was not tried:\n%s", report)
	}
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	for _, size := range []int{10, 20_000, s3compat.MinPartSize + 1} {
		s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", s3test.Pattern(size))
		s3test.WantValue(t, s, "k", s3test.Pattern(size))
	}
	s3test.Fill(t, s, s3test.By(s3test.Alice, 5))
	return s
}

func TestBucketWithObjectLock(t *testing.T) {
	t.Parallel()
	writeEveryKind(t, s3test.Rejecting(t, s3test.NewFake(t), func(r *http.Request) (int, string) {
		if r.Method == http.MethodPut && r.Header.Get("Content-MD5") == "" {
			return http.StatusBadRequest, "InvalidRequest"
		}
		return 0, ""
	}), s3compat.Options{})
}

func TestDataIsHashedOnceWhereTheStoreChecksItsSignature(t *testing.T) {
	t.Parallel()
	gateway, _ := s3test.NewGateways(t)
	var damage, objectLock atomic.Bool
	var md5s atomic.Int64
	s := s3test.Open(t, s3test.Front(t, gateway, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/invoices/d/") {
			switch {
			case r.Header.Get("Content-MD5") != "":
				md5s.Add(1)
			case objectLock.Load():
				_, _ = io.Copy(io.Discard, r.Body)
				s3test.Answer(w, http.StatusBadRequest, "InvalidRequest")
				return
			case r.ContentLength > 1 && damage.Swap(false):
				s3test.FlipBit(r)
			}
		}
		next.ServeHTTP(w, r)
	}), &s3compat.Options{Prefix: s3test.FreshPrefix(), PartSize: s3compat.MinPartSize})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	write := func() {
		for _, size := range []int{20_000, s3compat.MinPartSize + 1} {
			damage.Store(true)
			s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", s3test.Pattern(size))
			s3test.WantValue(t, s, "k", s3test.Pattern(size))
		}
	}
	write()
	if md5s.Load() != 0 || damage.Load() {
		t.Errorf("%d writes had an MD5; one was left to damage: %t", md5s.Load(), damage.Load())
	}
	// Simulate Object Lock being enabled after Open: uploads now need a Content-MD5.
	objectLock.Store(true)
	write()
	if md5s.Load() != 3 {
		t.Errorf("%d writes had an MD5, want all three", md5s.Load())
	}
}
