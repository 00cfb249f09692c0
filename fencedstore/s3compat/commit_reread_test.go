package s3compat_test

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

func fillInline(t *testing.T, s *s3compat.Store) {
	t.Helper()
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	for i := range 30 {
		s3test.Put(t, s, s3test.By(s3test.Alice, 5), fmt.Sprint(i), s3test.Pattern(8<<10))
	}
}

func TestUnchangedRegisterIsNotDownloadedAgain(t *testing.T) {
	t.Parallel()
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		prefix, p := s3test.FreshPrefix(), s3test.NewProxy(t, srv.URL)
		writer := s3test.Open(t, srv, &s3compat.Options{Prefix: prefix})
		reader := s3test.Open(t, srv.Via(p.URL), &s3compat.Options{Prefix: prefix, ReadOnly: true})
		fillInline(t, writer)
		p.Take()
		for _, value := range []string{"old", "new"} {
			s3test.Put(t, writer, s3test.By(s3test.Alice, 5), "k", []byte(value))
			for _, want := range []int{http.StatusOK, http.StatusNotModified, http.StatusNotModified} {
				s3test.WantValue(t, reader, "k", []byte(value))
				if seen := p.Take(); len(seen) != 1 || seen[0].Status != want {
					t.Errorf("%d requests, the first with status %d, want one with %d", len(seen), seen[0].Status, want)
				}
			}
		}
		s3test.Remove(t, srv, prefix+"/invoices/register")
		s3test.WantErr(t, "get", s3test.Second(reader.Get(t.Context(), s3test.Resource, "k", nil)), s3compat.ErrRegisterGone)
	})
}

func TestStoreWithoutConditionalReadsShowsEveryWrite(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		status   int
		readOnly bool
	}{{http.StatusNotImplemented, true}, {http.StatusPreconditionFailed, true}, {http.StatusBadRequest, true}, {http.StatusNotModified, false}} {
		t.Run(fmt.Sprint(c.status), func(t *testing.T) {
			t.Parallel()
			srv := s3test.NewFake(t)
			var asked atomic.Int64
			writer := s3test.Open(t, srv, nil)
			reader := s3test.Open(t, s3test.Rejecting(t, srv, func(r *http.Request) (int, string) {
				if r.Method == http.MethodGet && r.Header.Get("If-None-Match") != "" {
					asked.Add(1)
					return c.status, "Refused"
				}
				return 0, ""
			}), &s3compat.Options{ReadOnly: c.readOnly})
			fillInline(t, writer)
			for _, value := range []string{"a", "b", "c"} {
				s3test.Put(t, writer, s3test.By(s3test.Alice, 5), "k", []byte(value))
				s3test.WantValue(t, reader, "k", []byte(value))
			}
			if asked.Load() != 1 {
				t.Errorf("%d conditional reads, want one", asked.Load())
			}
		})
	}
}
