package httpfence_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/remote"
	"github.com/fenced-go/fenced/internal/testenv"
)

var stale = &fencedstore.StaleError{Fence: fence, Newest: 6}

// wantOnly checks that err matches want, and no other fencing error. If want is nil, err must be an
// ordinary error.
func wantOnly(t *testing.T, err, want error) {
	t.Helper()
	if err == nil {
		t.Fatalf("got no error, want %v", want)
	}
	for _, verdict := range []error{fencedstore.ErrStale, fencedstore.ErrNoFence, fencedstore.ErrUnknownOutcome} {
		if errors.Is(err, verdict) != errors.Is(want, verdict) {
			t.Fatalf("got %v, want %v", err, want)
		}
	}
}

func closedPort(tb testing.TB) string {
	tb.Helper()
	port, err := testenv.NewPort()
	wantErr(tb, err, nil)
	tb.Cleanup(func() { port.Release() })
	return "http://" + port.Addr()
}

func TestFailureAfterARedirect(t *testing.T) {
	t.Parallel()
	listed, unlisted := closedPort(t), closedPort(t)
	redirect := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(r.FormValue("status"))
		http.Redirect(w, r, r.FormValue("to"), status)
	})
	mux := http.NewServeMux()
	mux.Handle("/router", redirect)
	mux.Handle("/handler", httpfence.Require(nil, redirect))
	mux.HandleFunc("/stale", func(w http.ResponseWriter, _ *http.Request) { httpfence.WriteError(w, stale) })
	mux.Handle("/other", httpfence.Require(func(*http.Request) string { return "other" }, redirect))
	url := serve(t, mux.ServeHTTP)
	for _, c := range []struct {
		name, method, path string
		want               error
	}{
		{"refused GET after a write", "POST", "/handler?status=303&to=/stale", fencedstore.ErrUnknownOutcome},
		{"refused GET after an unacknowledged write", "POST", "/router?status=302&to=/stale", fencedstore.ErrUnknownOutcome},
		{"missing fence after a write", "POST", "/handler?status=303&to=/other", fencedstore.ErrUnknownOutcome},
		{"unreachable after a write", "POST", "/handler?status=303&to=" + listed, fencedstore.ErrUnknownOutcome},
		{"unlisted and unreachable after a write", "POST", "/handler?status=303&to=" + unlisted, fencedstore.ErrUnknownOutcome},
		{"refused after a handler has run", "POST", "/handler?status=307&to=/stale", fencedstore.ErrUnknownOutcome},
		{"refused after a move", "POST", "/router?status=308&to=/stale", fencedstore.ErrStale},
		{"unreachable after a move", "POST", "/router?status=307&to=" + listed, nil},
		{"refused after a read", "GET", "/handler?status=302&to=/stale", fencedstore.ErrStale},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			_, err := send(fenced(t), newClient(t, url, listed), c.method, url+c.path, nil)
			wantOnly(t, err, c.want)
		})
	}
}

func TestRequestThatNetHTTPRejectsIsNoUnknownOutcome(t *testing.T) {
	t.Parallel()
	url := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("the request was sent") })
	req, err := http.NewRequestWithContext(fenced(t), http.MethodPost, url, nil)
	wantErr(t, err, nil)
	req.Header.Set("Authorization", "token\n")
	_, err = newClient(t, url).Do(req) //nolint:bodyclose // there is no response
	wantOnly(t, err, nil)
}

// opaqueWriter is a middleware's ResponseWriter that has no Unwrap, and ignores a second
// WriteHeader.
type opaqueWriter struct {
	http.ResponseWriter
	started bool
}

func (w *opaqueWriter) WriteHeader(status int) {
	if !w.started {
		w.started = true
		w.ResponseWriter.WriteHeader(status)
	}
}

func (w *opaqueWriter) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.ResponseWriter.Write(p)
}

func serveProtocol(t *testing.T, http2 bool, h http.Handler) (url string, bare, wrapped *http.Client) {
	t.Helper()
	server := httptest.NewUnstartedServer(h)
	server.EnableHTTP2 = http2
	if http2 {
		server.StartTLS()
	} else {
		server.Start()
	}
	t.Cleanup(server.Close)
	wrapped, err := httpfence.NewClient(server.Client(), server.URL)
	wantErr(t, err, nil)
	return server.URL, server.Client(), wrapped
}

func postAndRead(ctx context.Context, client *http.Client, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return errors.Join(err, resp.Body.Close())
}

func TestErrorAfterTheResponseHasBegun(t *testing.T) {
	t.Parallel()
	after := func(err error, begin func(http.ResponseWriter)) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			begin(w)
			httpfence.WriteError(w, err)
			_, _ = io.WriteString(w, "done")
		})
	}
	line := func(w http.ResponseWriter) { _, _ = io.WriteString(w, "working\n") }
	flush := func(w http.ResponseWriter) { line(w); _ = http.NewResponseController(w).Flush() }
	require := func(h http.Handler) http.Handler { return httpfence.Require(nil, h) }
	for name, c := range map[string]struct {
		h    http.Handler
		want error
	}{
		"a line":           {require(after(stale, line)), fencedstore.ErrStale},
		"a status":         {require(after(stale, func(w http.ResponseWriter) { w.WriteHeader(http.StatusNoContent) })), fencedstore.ErrStale},
		"a copy":           {require(after(stale, func(w http.ResponseWriter) { _, _ = io.CopyN(w, strings.NewReader("abc"), 2) })), fencedstore.ErrStale},
		"a lost commit":    {require(after(fencedstore.ErrUnknownOutcome, line)), fencedstore.ErrUnknownOutcome},
		"an earlier error": {require(after(stale, func(w http.ResponseWriter) { httpfence.WriteError(w, fencedstore.ErrUnknownOutcome) })), fencedstore.ErrUnknownOutcome},
		"a flush":          {require(after(stale, flush)), fencedstore.ErrUnknownOutcome},
		"a long body":      {require(after(stale, func(w http.ResponseWriter) { _, _ = w.Write(make([]byte, 2*mebibyte)) })), fencedstore.ErrUnknownOutcome},
		"Require twice":    {require(require(after(stale, line))), fencedstore.ErrStale},
		"inner buffering":  {require(http.TimeoutHandler(after(stale, line), time.Minute, "")), fencedstore.ErrStale},
		"inner wrapper": {require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			after(stale, line).ServeHTTP(&opaqueWriter{ResponseWriter: w}, r)
		})), fencedstore.ErrStale},
		"outer wrapper without deadlines": {http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			long := func(w http.ResponseWriter) { _, _ = w.Write(make([]byte, 2*mebibyte)) }
			require(after(stale, long)).ServeHTTP(struct{ http.ResponseWriter }{w}, r)
		}), fencedstore.ErrUnknownOutcome},
		"outer recovery": {http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			defer func() { _ = recover() }()
			require(after(stale, flush)).ServeHTTP(w, r)
		}), fencedstore.ErrUnknownOutcome},
	} {
		for _, http2 := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, HTTP2 %v", name, http2), func(t *testing.T) {
				t.Parallel()
				url, _, client := serveProtocol(t, http2, c.h)
				wantOnly(t, postAndRead(fenced(t), client, url), c.want)
			})
		}
	}
}

func TestRefusalByAnotherProcessReachesObserve(t *testing.T) {
	t.Parallel()
	f := fencedstore.Fence{Resource: fencedstore.NewHolder(), ID: 5, Holder: "h"}
	var reports atomic.Int32
	defer fencedstore.Observe(fencedstore.Observer{WriteRefused: func(_ context.Context, got fencedstore.Fence, _ error) {
		if got == f {
			reports.Add(1)
		}
	}})()
	url := answering(t, 412, "Fence-Error", "reason=stale&id=5&newest=6&resource="+f.Resource)
	client, ctx := newClient(t, url), fencedstore.NewContext(t.Context(), f)
	claimer, err := httpfence.NewClaimer(client, url, nil)
	wantErr(t, err, nil)
	wantErr(t, claimer.Claim(ctx, f), fencedstore.ErrStale)
	wantErr(t, postAndRead(ctx, client, url), fencedstore.ErrStale)
	if got := reports.Load(); got != 1 {
		t.Errorf("got %d reports, want 1", got)
	}
}

// The Echo framework writes a handler's error to Require's ResponseWriter after Require has
// returned. The client must still see the failure.
func TestWriterWorksAfterRequireHasReturned(t *testing.T) {
	t.Parallel()
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			_ = recover()
			if r.URL.Path != "/late" || !httpfence.WriteError(w, stale) {
				http.Error(w, "conflict", http.StatusConflict)
			}
		}()
		httpfence.Require(nil, http.HandlerFunc(func(wrapped http.ResponseWriter, r *http.Request) {
			w = wrapped
			switch r.URL.Path {
			case "/panic":
				panic("in the handler")
			case "/late":
				_, _ = io.WriteString(w, "working")
			}
		})).ServeHTTP(w, r)
	})
	for _, path := range []string{"/error", "/panic", "/late"} {
		req, err := http.NewRequestWithContext(fenced(t), http.MethodPost, url+path, nil)
		wantErr(t, err, nil)
		resp, err := newClient(t, url).Do(req)
		var body []byte
		if err == nil {
			body, err = io.ReadAll(resp.Body)
			_ = resp.Body.Close()
		}
		if path == "/late" {
			wantOnly(t, err, fencedstore.ErrUnknownOutcome)
		} else if err != nil || resp.StatusCode != http.StatusConflict || string(body) != "conflict\n" {
			t.Errorf("%s: got %v, %q, %v, want the conflict", path, resp, body, err)
		}
	}
}

func TestRefusedCopyOfAWriteIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	url := serve(t, httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/failed" { // the fence stays usable, so the copies reach the service
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		httpfence.WriteError(w, stale)
	})).ServeHTTP)
	send := func(ctx context.Context, path string) error { return postAndRead(ctx, newClient(t, url), url+path) }
	ctx := remote.OneWrite(fenced(t))
	wantOnly(t, send(ctx, "/refused"), fencedstore.ErrStale)
	for _, path := range []string{"/failed", "/refused", "/refused"} {
		wantOnly(t, send(ctx, path), fencedstore.ErrUnknownOutcome)
	}
	wantOnly(t, send(remote.OneWrite(ctx), "/refused"), fencedstore.ErrStale)
}
