package httpfence_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

const mebibyte = 1 << 20

// http10Transport speaks HTTP/1.0 to the server at its address, as nginx 1.22 does by default.
type http10Transport string

func (addr http10Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	var request bytes.Buffer
	if err := req.Write(&request); err != nil {
		return nil, err
	}
	conn, err := new(net.Dialer).DialContext(req.Context(), "tcp", string(addr))
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	if _, err := io.WriteString(conn, strings.Replace(request.String(), "HTTP/1.1", "HTTP/1.0", 1)); err != nil {
		return nil, err
	}
	answer, err := io.ReadAll(conn)
	if err != nil {
		return nil, err
	}
	responses := bufio.NewReader(bytes.NewReader(answer))
	resp, err := http.ReadResponse(responses, req)
	if err == nil && resp.StatusCode == http.StatusEarlyHints {
		return http.ReadResponse(responses, req)
	}
	return resp, err
}

// loggingWriter is like a logging middleware's wrapper: it can flush and hijack, but has no Unwrap.
type loggingWriter struct {
	http.ResponseWriter
	http.Flusher
	http.Hijacker
}

// abortHiders are server setups in which an aborted response would look complete to the client.
// Each serves the handler, and returns its URL.
var abortHiders = map[string]func(*testing.T, http.Handler) string{
	"a proxy with HTTP 1.0": func(t *testing.T, h http.Handler) string {
		t.Helper()
		addr := strings.TrimPrefix(serve(t, h.ServeHTTP), "http://")
		proxy := &httputil.ReverseProxy{Rewrite: func(*httputil.ProxyRequest) {}, Transport: http10Transport(addr)}
		return serve(t, func(w http.ResponseWriter, r *http.Request) {
			// Turn off Content-Type sniffing, whose result would depend on a race between the
			// proxy's first flush and its first write.
			w.Header()["Content-Type"] = nil
			proxy.ServeHTTP(w, r)
		})
	},
	"a logging writer and a recover": func(t *testing.T, h http.Handler) string {
		t.Helper()
		return serve(t, func(w http.ResponseWriter, r *http.Request) {
			flusher, _ := w.(http.Flusher)
			hijacker, _ := w.(http.Hijacker)
			recovering(h)(loggingWriter{w, flusher, hijacker}, r)
		})
	},
	"no chunks": func(t *testing.T, h http.Handler) string {
		t.Helper()
		return serve(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Transfer-Encoding", "identity")
			h.ServeHTTP(w, r)
		})
	},
}

func TestLateRefusalArrivesWhereAnAbortWouldNot(t *testing.T) {
	t.Parallel()
	for name, start := range abortHiders {
		for _, how := range []string{"at once", "in pieces", "copied"} {
			for _, size := range []int{16_000, mebibyte} {
				t.Run(fmt.Sprintf("%s, %d bytes %s", name, size, how), func(t *testing.T) {
					t.Parallel()
					url := start(t, httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
						documentWriters[how](w, strings.Repeat("a", size))
						httpfence.WriteError(w, stale)
					})))
					wantOnly(t, postAndRead(fenced(t), newClient(t, url), url), fencedstore.ErrStale)
				})
			}
		}
	}
}

// Many callers look only at the status, and some gateways hide an aborted body.
func TestLateRefusalReachesACallerThatReadsNoBody(t *testing.T) {
	t.Parallel()
	for _, size := range []int{4097, mebibyte} {
		url := serve(t, httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			documentWriters["in pieces"](w, strings.Repeat("a", size))
			httpfence.WriteError(w, stale)
		})).ServeHTTP)
		req, err := http.NewRequestWithContext(fenced(t), http.MethodPost, url, nil)
		wantErr(t, err, nil)
		resp, err := newClient(t, url).Do(req)
		if err == nil {
			_ = resp.Body.Close()
		}
		wantOnly(t, err, fencedstore.ErrStale)
	}
}

func TestRefusalAfterAFlushArrivesWithoutChunks(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]error{"a proxy with HTTP 1.0": fencedstore.ErrStale, "no chunks": fencedstore.ErrUnknownOutcome} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := abortHiders[name](t, httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.WriteString(w, "working")
				if err := http.NewResponseController(w).Flush(); err != nil {
					t.Errorf("the flush: got %v, want no error", err)
				}
				if r.URL.Path == "/refused" {
					httpfence.WriteError(w, stale)
				}
			})))
			wantErr(t, postAndRead(fenced(t), newClient(t, url), url), nil)
			wantOnly(t, postAndRead(fenced(t), newClient(t, url), url+"/refused"), want)
		})
	}
}

func TestPanicAfterAHeldResponseIsNoSuccess(t *testing.T) {
	t.Parallel()
	h := httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		documentWriters["at once"](w, strings.Repeat("a", 16_000))
		panic(stale)
	}))
	for name, start := range abortHiders {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				recovering(h)(w, r)
				w.WriteHeader(http.StatusInternalServerError)
			}))
			wantOnly(t, postAndRead(fenced(t), newClient(t, url), url), fencedstore.ErrUnknownOutcome)
		})
	}
}

func TestPanicIsNoSuccessIfRecoveryOnlyLogsIt(t *testing.T) {
	t.Parallel()
	for _, size := range []int{0, 10, 16_000} {
		url := serve(t, recovering(httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			documentWriters["in pieces"](w, strings.Repeat("a", size))
			panic("cannot commit")
		}))))
		wantOnly(t, postAndRead(fenced(t), newClient(t, url), url), fencedstore.ErrUnknownOutcome)
	}
}

func TestReadsAndLargeOrFlushedResponsesAreNotHeldBack(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		method, how string
		size        int
	}{
		{http.MethodGet, "at once", 16_000},
		{http.MethodPost, "after a flush", 16_000},
		{http.MethodPost, "at once", mebibyte + 1},
		{http.MethodPost, "in pieces", mebibyte + 16_000},
	} {
		recorder := httptest.NewRecorder()
		req := httptest.NewRequestWithContext(t.Context(), c.method, "/", nil)
		req.Header.Set("Fence", fence.String())
		held := c.size
		httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			documentWriters[c.how](w, strings.Repeat("a", c.size))
			held -= recorder.Body.Len()
		})).ServeHTTP(recorder, req)
		if held > 4096 {
			t.Errorf("%v: %d bytes were held back, want at most 4096", c, held)
		}
	}
}

func TestHeldResponsesAgreeWithBareOnes(t *testing.T) {
	t.Parallel()
	page := "<html>" + document(16_000)
	large := strings.Repeat("a", mebibyte)
	handlers := maps.Clone(plainHandlers)
	delete(handlers, "interfaces") // differs on purpose: Require always offers CloseNotify
	for name, finish := range map[string]func(http.ResponseWriter){
		"return":  func(http.ResponseWriter) {},
		"header":  func(w http.ResponseWriter) { w.Header().Set("Kept", "2") },
		"trailer": func(w http.ResponseWriter) { w.Header().Set("Sum", "4") },
		"prefix":  func(w http.ResponseWriter) { w.Header().Set(http.TrailerPrefix+"Late", "4") },
		"more":    func(w http.ResponseWriter) { documentWriters["copied"](w, large) },
		"flush":   func(w http.ResponseWriter) { documentWriters["after a flush"](w, page) },
		"hijack": func(w http.ResponseWriter) {
			if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
				_ = conn.Close()
			}
		},
	} {
		for _, statuses := range [][]int{nil, {http.StatusEarlyHints, http.StatusCreated}} {
			handlers[fmt.Sprint("page-", name, len(statuses))] = func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Trailer", "Sum")
				w.Header().Set("Kept", "1")
				for _, status := range statuses {
					w.WriteHeader(status)
				}
				// Use Write, which bypasses net/http's buffer for a large page. With WriteString,
				// the "hijack" case would lose the buffered bytes.
				_, _ = w.Write([]byte(page))
				finish(w)
			}
		}
	}
	mux := http.NewServeMux()
	for name, h := range handlers {
		mux.Handle("/"+name, h)
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	do := func(method, url string) string {
		req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader("request"))
		wantErr(t, err, nil)
		req.Header.Set("Fence", fence.String())
		resp, err := client.Do(req)
		wantErr(t, err, nil)
		return describe(t, resp)
	}
	for setting, start := range abortHiders {
		if setting == "no chunks" {
			continue // differs on purpose: the answer to a write gets chunks
		}
		bare := start(t, recovering(mux))
		wrapped := start(t, recovering(httpfence.Require(nil, mux)))
		for name := range handlers {
			for _, method := range []string{http.MethodPost, http.MethodHead} {
				if got, want := do(method, wrapped+"/"+name), do(method, bare+"/"+name); got != want {
					t.Errorf("%s, %s %s:\n got %s\nwant %s", setting, method, name, got, want)
				}
			}
		}
	}
}

func TestLateRefusalArrivesAfterAWriteThatTheHeaderDoesNotAllow(t *testing.T) {
	t.Parallel()
	for body, begin := range map[string]func(http.ResponseWriter){
		"204":     func(w http.ResponseWriter) { w.WriteHeader(http.StatusNoContent) },
		"304":     func(w http.ResponseWriter) { w.WriteHeader(http.StatusNotModified) },
		"unknown": func(w http.ResponseWriter) { w.Header().Set("Content-Length", "-1") },
		"invalid": func(w http.ResponseWriter) { w.Header().Set("Content-Length", "two") },
	} {
		for name, start := range abortHiders {
			t.Run(body+", "+name, func(t *testing.T) {
				t.Parallel()
				url := start(t, httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					begin(w)
					if err := json.NewEncoder(w).Encode(nil); err != nil {
						t.Errorf("the write: got %v, want no error", err)
					}
					httpfence.WriteError(w, stale)
				})))
				wantOnly(t, postAndRead(fenced(t), newClient(t, url), url), fencedstore.ErrStale)
			})
		}
	}
}

// A handler writes more than its Content-Length. Require must pass the extra bytes on, because the
// underlying writer may accept them, as compression middleware does.
func TestOuterWriterDecidesAboutBytesBeyondTheLength(t *testing.T) {
	t.Parallel()
	recorder := httptest.NewRecorder()
	req := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
	req.Header.Set("Fence", fence.String())
	httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		documentWriters["with its length"](w, "ok")
		_, _ = fmt.Fprintln(w)
	})).ServeHTTP(recorder, req)
	if got := recorder.Body.String(); got != "ok\n" {
		t.Errorf("got the body %q, want it with its newline", got)
	}
}

func TestLongAnswersDoNotShareTheirMemory(t *testing.T) {
	t.Parallel()
	h := httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		documentWriters["in pieces"](w, strings.Repeat(r.URL.Path, 5000))
		documentWriters["after a flush"](w, strings.Repeat(r.URL.Path, 5000))
	}))
	var callers sync.WaitGroup
	for caller := range 8 {
		callers.Go(func() {
			for round := range 20 {
				path := fmt.Sprintf("/%d-%d", caller, round)
				got := record(t, h, http.MethodPost, path, http.Header{"Fence": {fence.String()}}).Body.String()
				if got != strings.Repeat(path, 10_000) {
					t.Errorf("%s: got another answer, of %d bytes", path, len(got))
				}
			}
		})
	}
	callers.Wait()
}
