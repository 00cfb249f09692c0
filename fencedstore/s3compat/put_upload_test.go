package s3compat_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

func completes(r *s3test.Request) bool {
	return r.Method == http.MethodPost && strings.Contains(r.Query, "uploadId=")
}

func heads(seen []*s3test.Request) int {
	n := 0
	for _, r := range seen {
		if r.Method == http.MethodHead {
			n++
		}
	}
	return n
}

// A large Put needs only its multipart upload and one metadata write. It must not send a HEAD to
// verify the ETag once the server has proved reliable.
func TestLargeValueTakesOneRequestMoreThanItsData(t *testing.T) {
	t.Parallel()
	one, _ := s3test.NewGateways(t)
	p := s3test.NewProxy(t, one.URL)
	s := s3test.Open(t, one.Via(p.URL), &s3compat.Options{Prefix: s3test.FreshPrefix(), PartSize: s3compat.MinPartSize})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	var looks atomic.Int64
	p.Alter(func(r *s3test.Request, resp *s3test.Response) {
		// Ceph 16 returns an empty ETag here. On that server, expect one extra HEAD per Put.
		if completes(r) && bytes.Contains(resp.Body, []byte("<ETag></ETag>")) {
			looks.Store(1)
		}
	})
	for i := range 2 {
		p.Take()
		value := s3test.Pattern(s3compat.MinPartSize + 1 + i)
		s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", value)
		if seen, want := slices.DeleteFunc(p.Take(), s3test.IsNoticeLook), int(looks.Load()); len(seen) != 5+want || heads(seen) != want {
			t.Errorf("put %d: %d requests, %d HEADs, want begin, two parts, end and register, and %d HEADs", i, len(seen), heads(seen), want)
		}
		s3test.WantValue(t, s, "k", value)
	}
}

// If the reply to CompleteMultipartUpload is lost, the Store finds the object with a HEAD.
func TestLargeValueWhoseLastReplyIsLost(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		p := s3test.NewProxy(t, srv.URL)
		s := s3test.Open(t, srv.Via(p.URL), &s3compat.Options{Prefix: s3test.FreshPrefix(), PartSize: s3compat.MinPartSize})
		s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
		for i, f := range []s3test.Fault{s3test.Pass, s3test.DoReset, s3test.Do500, s3test.Pass} {
			p.Next(completes, f)
			value := s3test.Pattern(s3compat.MinPartSize + i)
			s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", value)
			s3test.WantValue(t, s, "k", value)
		}
	})
}

// If CompleteMultipartUpload returns a wrong ETag or none, every Put needs a HEAD. The fake
// server's ETag is already wrong, so that case keeps its reply.
func TestLargeValueOfAStoreThatTellsWrongETags(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for name, reply := range map[string]string{
		"wrong":   "",
		"missing": "<CompleteMultipartUploadResult></CompleteMultipartUploadResult>",
		"weak":    `<CompleteMultipartUploadResult><ETag>W/"1"</ETag></CompleteMultipartUploadResult>`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, _ := s3test.Wired(t, &s3compat.Options{PartSize: s3compat.MinPartSize})
			s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
			p.Alter(func(r *s3test.Request, resp *s3test.Response) {
				if completes(r) && reply != "" {
					resp.Body = []byte(reply)
					resp.Header.Del("Content-Length")
				}
			})
			for i := range 2 {
				p.Take()
				s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", s3test.Pattern(s3compat.MinPartSize+1+i))
				if got := heads(p.Take()); got != 1 {
					t.Errorf("put %d: %d HEADs, want 1", i, got)
				}
				s3test.WantValue(t, s, "k", s3test.Pattern(s3compat.MinPartSize+1+i))
			}
		})
	}
}

// uniqueETags simulates an encrypting server, where each write gets a new ETag even for equal
// content.
func uniqueETags(p *s3test.Proxy) {
	writes, etags := 0, map[string]string{}
	p.Alter(func(r *s3test.Request, resp *s3test.Response) {
		if s3test.IsData(r) && resp.Status == http.StatusOK {
			writes++
			etags[r.Path] = fmt.Sprintf(`"%032x"`, writes)
		}
		if etag := etags[r.Path]; etag != "" {
			resp.Header.Set("ETag", etag)
		}
	})
}

// An upload is delayed, and arrives after its retry. It must not overwrite the object, because that
// would change the ETag that readers expect.
func TestDataThatArrivesLateIsNotTheData(t *testing.T) {
	t.Parallel()
	for name, faults := range map[string][]s3test.Fault{
		"one":               {s3test.Late},
		"two":               {s3test.Late, s3test.Late},
		"executed and late": {s3test.DoReset, s3test.Late, s3test.Do500},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, srv := s3test.Wired(t, nil)
			f := s3test.By(s3test.Alice, 5)
			s3test.Claim(t, s, f)
			uniqueETags(p)
			p.Next(s3test.IsData, faults...)
			s3test.Put(t, s, f, "k", s3test.Pattern(20_000))
			s3test.WantValue(t, s, "k", s3test.Pattern(20_000))
			if left := s3test.Objects(t, srv, "p/invoices/d/"); len(left) != 1 {
				t.Errorf("left: %v, want the data alone", left)
			}
			if p.Deliver() == 0 {
				t.Error("nothing was late")
			}
			s3test.WantValue(t, s, "k", s3test.Pattern(20_000))
			o, err := s.Get(t.Context(), s3test.Resource, "k", &s3compat.GetOptions{Offset: 100, Length: 10})
			if err != nil {
				t.Fatal(err)
			}
			_ = o.Body.Close()
		})
	}
}

// Each retry of a value's PutObject uses a new object name. Objects of failed attempts are deleted,
// and the number of retries is limited.
func TestDataIsSentOnceUnderAName(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, &s3compat.Options{SettleTimeout: 100 * time.Millisecond})
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	names := func() map[string]int {
		got := map[string]int{}
		for _, r := range p.Take() {
			if s3test.IsData(r) {
				got[r.Path]++
			}
		}
		return got
	}
	wantOnce := func(what string, got map[string]int, want int) {
		t.Helper()
		for name, n := range got {
			if n != 1 {
				t.Errorf("%s: %s was sent %d times", what, name, n)
			}
		}
		if len(got) != want {
			t.Errorf("%s: got %d names, want %d", what, len(got), want)
		}
	}
	p.Next(s3test.IsData, s3test.Say500, s3test.SayReset, s3test.Say409, s3test.Do500)
	s3test.Put(t, s, f, "k", s3test.Pattern(20_000))
	wantOnce("data", names(), 5)
	if left := s3test.Objects(t, srv, "p/invoices/d/"); len(left) != 1 {
		t.Errorf("left: %v, want the data alone", left)
	}
	for name, c := range map[string]struct {
		f    s3test.Fault
		want int
	}{"lost": {s3test.DoReset, bucket.MaxTries}, "refused": {s3test.SayDenied, 1}} {
		p.Set(func(r *s3test.Request) s3test.Fault {
			if s3test.IsData(r) {
				return c.f
			}
			return s3test.Pass
		})
		if err := s.Put(t.Context(), f, "other", bytes.NewReader(s3test.Pattern(20_000)), nil); err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("%s: got %v, want an error that says that nothing happened", name, err)
		}
		wantOnce(name, names(), c.want)
	}
	if left := s3test.Objects(t, srv, "p/invoices/d/"); len(left) != 1 {
		t.Errorf("left: %v, want the data alone", left)
	}
}

// A connection can hang without being closed, as when a NAT gateway drops it. The request must time
// out and be retried.
func TestRequestsOnAConnectionThatWentSilentAreSentAgain(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	large := s3test.Pattern(s3compat.MinPartSize + 10)
	for name, c := range map[string]struct {
		value []byte
		is    func(r *s3test.Request) bool
	}{
		"register":  {[]byte("v"), s3test.Conditional},
		"object":    {s3test.Pattern(20_000), s3test.IsData},
		"begin":     {large, func(r *s3test.Request) bool { return strings.Contains(r.Query, "uploads") }},
		"last part": {large, func(r *s3test.Request) bool { return strings.Contains(r.Query, "partNumber=2") }},
		"look":      {large, func(r *s3test.Request) bool { return r.Method == http.MethodHead }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, _ := s3test.Wired(t, &s3compat.Options{AttemptTimeout: 2 * time.Second, SettleTimeout: s3test.Within, PartSize: s3compat.MinPartSize})
			s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
			p.Next(c.is, s3test.Silent)
			ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
			defer cancel()
			s3test.WantErr(t, "put", s.Put(ctx, s3test.By(s3test.Alice, 5), "k", bytes.NewReader(c.value), nil), nil)
			s3test.WantValue(t, s, "k", c.value)
		})
	}
}

// A failed Put deletes its upload. If the server hangs, that cleanup must not delay a canceled Put
// for long.
func TestPutWhoseContextHasEndedDoesNotWaitForItsCleanUp(t *testing.T) {
	t.Parallel()
	for name, size := range map[string]int{"object": 20_000, "in parts": s3compat.MinPartSize + 10} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, _ := s3test.Wired(t, &s3compat.Options{PartSize: s3compat.MinPartSize})
			s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
			ctx, cancel := context.WithCancel(t.Context())
			var ended time.Time
			p.Set(func(r *s3test.Request) s3test.Fault {
				if !ended.IsZero() || s3test.IsData(r) {
					if ended.IsZero() {
						ended = time.Now()
						cancel()
					}
					return s3test.Silent
				}
				return s3test.Pass
			})
			err := s.Put(ctx, s3test.By(s3test.Alice, 5), "k", bytes.NewReader(s3test.Pattern(size)), nil)
			late := time.Since(ended)
			s3test.WantErr(t, "put", err, context.Canceled)
			if late > bucket.CleanUpTimeout/2 {
				t.Errorf("put went on for %v", late)
			}
		})
	}
}

func TestPartsOfOneValueAreSentInParallelWithinABound(t *testing.T) {
	t.Parallel()
	const bound = 4
	var running, beyond atomic.Int64
	full := make(chan struct{})
	filled := sync.OnceFunc(func() { close(full) })
	s := s3test.Open(t, s3test.Front(t, s3test.NewFake(t), func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.URL.Query().Has("partNumber") && strings.Contains(r.URL.Path, "/invoices/") {
			defer running.Add(-1)
			if n := running.Add(1); n == bound {
				filled()
			} else if n > bound {
				beyond.Add(1)
			}
			select {
			case <-full:
			case <-time.After(s3test.Within / 4):
				t.Error("a part was sent alone")
				filled()
			}
		}
		// The client sees this response only after the deferred running.Add(-1), because net/http
		// buffers it. So a finished part is never counted.
		next.ServeHTTP(w, r)
	}), &s3compat.Options{PartSize: s3compat.MinPartSize})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	value := s3test.Pattern(6*s3compat.MinPartSize + 1)
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", value)
	s3test.WantValue(t, s, "k", value)
	if beyond.Load() > 0 {
		t.Errorf("more than %d parts were in flight", bound)
	}
}
