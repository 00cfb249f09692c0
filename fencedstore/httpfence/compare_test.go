package httpfence_test

import (
	"bufio"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

// plainHandlers are ordinary handlers, whose responses Require must not change. None of them
// returns a fencing error, or a 5xx status for a write.
var plainHandlers = map[string]http.HandlerFunc{
	"nothing": func(http.ResponseWriter, *http.Request) {},
	"echo":    func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) },
	"sniffed": func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprint(w, "<html>")
		_, _ = fmt.Fprint(w, "</html>")
	},
	"long": func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprint(w, "a")
		_, _ = fmt.Fprint(w, strings.Repeat("b", 9000))
	},
	"missing": http.NotFound,
	"limited": func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "1")
		http.Error(w, "slow down", http.StatusTooManyRequests)
	},
	"precondition": func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusPreconditionFailed) },
	"file": func(w http.ResponseWriter, r *http.Request) {
		http.ServeContent(w, r, "a.txt", time.Time{}, strings.NewReader(strings.Repeat("c", 70_000)))
	},
	"early-hints": func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusEarlyHints)
		w.WriteHeader(http.StatusCreated)
	},
	"late-header": func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Trailer", "Sum")
		w.Header().Set("Kept", "1")
		_, _ = fmt.Fprint(w, "body")
		w.Header().Del("Kept")
		w.Header().Set("Ignored", "1")
		w.Header().Set("Sum", "4")
	},
	"late-edit": func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Kept", "1")
		w.WriteHeader(http.StatusCreated)
		w.Header()["Kept"][0] = "2"
	},
	"body-not-allowed": func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusNoContent)
		_, err := fmt.Fprint(w, "body")
		// A 204 allows no body, so Fprint must fail. For a POST, though, Require drops the body
		// without an error.
		if err == nil && r.Method != http.MethodPost {
			panic("the write succeeded")
		}
	},
	"declared-length": func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "2")
		_, _ = fmt.Fprint(w, "ab")
	},
	"interfaces": func(w http.ResponseWriter, _ *http.Request) {
		_, flushes := w.(http.Flusher)
		_, hijacks := w.(http.Hijacker)
		_, pushes := w.(http.Pusher)
		_, notifies := w.(interface{ CloseNotify() <-chan bool })
		_, _ = fmt.Fprint(w, flushes, hijacks, pushes, notifies, http.NewResponseController(w).SetWriteDeadline(time.Now().Add(time.Minute)))
	},
	"hijack": func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			_, _ = fmt.Fprintf(conn, "HTTP/1.1 202 Accepted\r\nFence-Ack: %s\r\nConnection: close\r\n\r\nraw", w.Header().Get("Fence-Ack"))
			_ = conn.Close()
		}
	},
	"see-other": http.RedirectHandler("/echo", http.StatusSeeOther).ServeHTTP,
	"moved":     http.RedirectHandler("/echo", http.StatusPermanentRedirect).ServeHTTP,
}

func describe(t *testing.T, resp *http.Response) string {
	t.Helper()
	body, err := io.ReadAll(resp.Body)
	wantErr(t, resp.Body.Close(), nil)
	resp.Header.Del("Date")
	resp.Header.Del("Fence-Ack")
	return fmt.Sprintf("%d %v, %d bytes %.40q %x, trailer %v, %v", resp.StatusCode, resp.Header, resp.ContentLength, body, sha256.Sum256(body), resp.Trailer, err)
}

func TestWrappedClientAndServerAgreeWithBareOnes(t *testing.T) {
	t.Parallel()
	mux := http.NewServeMux()
	for name, h := range plainHandlers {
		mux.Handle("/"+name, h)
	}
	do := func(client *http.Client, method, url string) string {
		req, err := http.NewRequestWithContext(fenced(t), method, url, strings.NewReader("request"))
		wantErr(t, err, nil)
		resp, err := client.Do(req)
		wantErr(t, err, nil)
		return resp.Request.Method + " " + resp.Request.URL.Path + " " + describe(t, resp)
	}
	for _, http2 := range []bool{false, true} {
		bareURL, bare, _ := serveProtocol(t, http2, mux)
		wrappedURL, _, wrapped := serveProtocol(t, http2, httpfence.Require(nil, mux))
		for name := range plainHandlers {
			for _, method := range []string{http.MethodGet, http.MethodPost} {
				if got, want := do(wrapped, method, wrappedURL+"/"+name), do(bare, method, bareURL+"/"+name); got != want {
					t.Errorf("HTTP2 %v:\n got %s\nwant %s", http2, got, want)
				}
			}
		}
	}
}

func TestRecorderSeesTheSameBehindRequire(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"nothing", "sniffed", "long", "missing", "late-header"} {
		result := func(h http.Handler) string {
			w := httptest.NewRecorder()
			r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
			r.Header.Set("Fence", fence.String())
			h.ServeHTTP(w, r)
			return describe(t, w.Result())
		}
		if got, want := result(httpfence.Require(nil, plainHandlers[name])), result(plainHandlers[name]); got != want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, want)
		}
	}
}

func TestFlushedLinesArriveWhileTheHandlerRuns(t *testing.T) {
	t.Parallel()
	url, _, client := serveProtocol(t, false, httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprintln(w, "first")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})))
	req, err := http.NewRequestWithContext(fenced(t), http.MethodPost, url, nil)
	wantErr(t, err, nil)
	resp, err := client.Do(req)
	wantErr(t, err, nil)
	if line, err := bufio.NewReader(resp.Body).ReadString('\n'); line != "first\n" {
		t.Errorf("got %q, %v; want the line %q", line, err, "first\n")
	}
	wantErr(t, resp.Body.Close(), nil)
	_, err = resp.Body.Read(make([]byte, 1))
	wantOnly(t, err, nil)
}
