package s3compat_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

// bothCreate simulates a server that lets two racing writers both create the same key.
func bothCreate(p *s3test.Proxy) {
	p.Set(func(r *s3test.Request) s3test.Fault {
		if s3test.Conditional(r) && raced(r) {
			return s3test.Strip
		}
		return s3test.Pass
	})
}

// bothReplace simulates a server that lets two racing If-Match writes both succeed.
func bothReplace(p *s3test.Proxy) {
	began := false
	p.Set(func(r *s3test.Request) s3test.Fault {
		// Start the fault late, so that the server passes Open's earlier checks.
		began = began || raced(r) && strings.HasSuffix(r.Path, "-2")
		if began && r.Header.Get("If-Match") != "" {
			return s3test.Strip
		}
		return s3test.Pass
	})
}

// raced reports whether r is for a key on which Open races two writers to test the server.
func raced(r *s3test.Request) bool { return strings.Contains(r.Path, "-") }

func TestOpenRefusesStoresThatDoNotDecideRaces(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		harm func(p *s3test.Proxy)
		says string
	}{
		"two creators": {bothCreate, "of two writers that create a key at once"},
		"two swaps":    {bothReplace, "of two writes with If-Match at once"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, srv, err := openVia(t, c.harm)
			s3test.WantErr(t, "open", err, s3compat.ErrConditionsIgnored)
			if err == nil || !strings.Contains(err.Error(), c.says) {
				t.Errorf("got %v, want it to say %s", err, c.says)
			}
			if left := s3test.Objects(t, srv, ""); len(left) != 0 {
				t.Errorf("left behind: %v", left)
			}
		})
	}
}

// Some servers answer the loser of a race with 500 instead of 412. That is still safe.
func TestOpenAcceptsStoresWhoseLosersHearOfAnError(t *testing.T) {
	t.Parallel()
	s, _, err := openVia(t, func(p *s3test.Proxy) {
		p.Alter(func(r *s3test.Request, resp *s3test.Response) {
			if raced(r) && resp.Status == http.StatusPreconditionFailed {
				resp.Status, resp.Body = http.StatusInternalServerError, []byte("<Error><Code>InternalError</Code></Error>")
				resp.Header.Del("Content-Length")
			}
		})
	})
	s3test.WantErr(t, "open", err, nil)
	if report := s.Report().String(); !strings.Contains(report, "the loser heard 500 InternalError") {
		t.Errorf("got %s, want a report that the loser heard 500 InternalError", report)
	}
}

// before returns a proxy for srv that calls fn ahead of each request, with the body still unread.
func before(t *testing.T, srv s3test.Server, fn func(in *http.Request) (after func())) s3test.Server {
	t.Helper()
	p := s3test.NewProxy(t, srv.URL)
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, in *http.Request) {
		after := fn(in)
		defer after()
		p.ServeHTTP(w, in)
	}))
	t.Cleanup(func() { front.CloseClientConnections(); front.Close() })
	return srv.Via(front.URL)
}

// Open tests the server by stalling a PUT halfway, and sending a competing PUT for the same key.
// slowWriter recognizes these two requests.
type slowWriter struct {
	swaps   atomic.Int64
	arrived chan struct{}
}

// otherSwaps is how many If-Match PUTs Open sends before the one that races with its stalled PUT.
const otherSwaps = 12

// is reports whether the request is the large PUT that Open stalls to test the server.
func (*slowWriter) is(in *http.Request) bool {
	return in.Method == http.MethodPut && in.ContentLength > 100_000
}

// beats reports whether the request is the PUT that competes with the stalled PUT. If so, it first
// waits for the stalled one to arrive.
func (s *slowWriter) beats(in *http.Request) bool {
	if in.Method != http.MethodPut || in.Header.Get("If-Match") == "" || s.swaps.Add(1) <= otherSwaps {
		return false
	}
	<-s.arrived
	return true
}

func TestOpenRefusesAStoreThatComparesBeforeItHasTheBody(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	slow := &slowWriter{arrived: make(chan struct{})}
	early := before(t, srv, func(in *http.Request) func() {
		if slow.is(in) {
			key := strings.TrimPrefix(in.URL.Path, "/"+srv.Bucket+"/")
			if in.Header.Get("If-Match") == s3test.ETagOf(t, srv, key) {
				in.Header.Del("If-Match")
			}
			close(slow.arrived)
		} else {
			slow.beats(in)
		}
		return func() {}
	})
	_, err := s3compat.Open(t.Context(), early.Client(), srv.Bucket, nil)
	s3test.WantErr(t, "open", err, s3compat.ErrConditionsIgnored)
	if err == nil || !strings.Contains(err.Error(), "half-sent") {
		t.Errorf("got %v, want it to say half-sent", err)
	}
}

// Open must accept a server that blocks other writes during a stalled one: it is slow, but safe.
func TestReportTellsOfAStoreThatWaitsForSlowWriters(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	slow, done := &slowWriter{arrived: make(chan struct{})}, make(chan struct{})
	waits := before(t, srv, func(in *http.Request) func() {
		if slow.is(in) {
			close(slow.arrived)
			return func() { close(done) }
		}
		if slow.beats(in) {
			<-done
		}
		return func() {}
	})
	s, err := s3compat.Open(t.Context(), waits.Client(), srv.Bucket, &s3compat.Options{AttemptTimeout: 3 * time.Second})
	s3test.WantErr(t, "open", err, nil)
	if s != nil && !strings.Contains(s.Report().String(), "others wait for a write that is half-sent") {
		t.Errorf("got %s, want a report that others wait for a write that is half-sent", s.Report())
	}
}

// Open tests the server with a stalled write. If the server denies that write, the test proves
// nothing, and the report must show the denial.
func TestReportTellsOfAStoreThatTakesNoSlowWrite(t *testing.T) {
	t.Parallel()
	s, _, err := openVia(t, func(p *s3test.Proxy) {
		p.Set(func(r *s3test.Request) s3test.Fault {
			if len(r.Body) > 100_000 {
				return s3test.SayDenied
			}
			return s3test.Pass
		})
	})
	s3test.WantErr(t, "open", err, nil)
	if s != nil && !strings.Contains(s.Report().String(), "it heard 403 AccessDenied") {
		t.Errorf("got %s, want a report with %q", s.Report(), "it heard 403 AccessDenied")
	}
}

// A server that answers 409 to other writes while one write is stalled is slow, but safe.
func TestOpenAcceptsAStoreWhoseSlowWritersTurnOthersAway(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	p := s3test.NewProxy(t, srv.URL)
	slow, busy := &slowWriter{arrived: make(chan struct{})}, new(atomic.Bool)
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, in *http.Request) {
		if slow.is(in) {
			busy.Store(true)
			defer busy.Store(false)
			close(slow.arrived)
		} else if slow.beats(in) && busy.Load() {
			s3test.Answer(w, http.StatusConflict, "ConditionalRequestConflict")
			return
		}
		p.ServeHTTP(w, in)
	}))
	t.Cleanup(func() { front.CloseClientConnections(); front.Close() })
	s, err := s3compat.Open(t.Context(), srv.Via(front.URL).Client(), srv.Bucket, nil)
	s3test.WantErr(t, "open", err, nil)
	if s != nil && !strings.Contains(s.Report().String(), "others wait for a write that is half-sent: 409 ConditionalRequestConflict") {
		t.Errorf("got %s, want a report that others wait for a write that is half-sent: 409 ConditionalRequestConflict", s.Report())
	}
}
