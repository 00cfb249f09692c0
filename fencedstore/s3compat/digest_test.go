package s3compat_test

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

// The fake does not check signatures, as no store does with an unsigned payload over TLS.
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
			s := open(t, front(t, newFake(t), func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if r.Method == http.MethodPut && strings.Contains(r.URL.Path, c.path) && armed.Swap(false) {
					flipBit(r)
				}
				next.ServeHTTP(w, r)
			}), &s3compat.Options{PartSize: s3compat.MinPartSize})
			claim(t, s, by(alice, 5))
			armed.Store(true)
			put(t, s, by(alice, 5), "k", pattern(c.size))
			if armed.Load() {
				t.Error("nothing was damaged")
			}
			wantValue(t, s, "k", pattern(c.size))
			claim(t, s, by(bob, 6))
		})
	}
}

// writeEveryKind makes a Store send each kind of write that it has.
func writeEveryKind(t *testing.T, srv server, opts s3compat.Options) *s3compat.Store {
	t.Helper()
	opts.PartSize = s3compat.MinPartSize
	s := open(t, srv, &opts)
	if report := s.Report().String(); !strings.Contains(report, "it heard 412") {
		t.Errorf("the half-sent write was not tried:\n%s", report)
	}
	claim(t, s, by(alice, 5))
	for _, size := range []int{10, 20_000, s3compat.MinPartSize + 1} {
		put(t, s, by(alice, 5), "k", pattern(size))
		wantValue(t, s, "k", pattern(size))
	}
	fill(t, s, by(alice, 5))
	return s
}

func TestBucketWithObjectLock(t *testing.T) {
	t.Parallel()
	writeEveryKind(t, rejecting(t, newFake(t), func(r *http.Request) (int, string) {
		if r.Method == http.MethodPut && r.Header.Get("Content-MD5") == "" {
			return http.StatusBadRequest, "InvalidRequest"
		}
		return 0, ""
	}), s3compat.Options{})
}
