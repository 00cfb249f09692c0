package httpfence_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

// These tests are not parallel, for the reason in settle_test.go.

func parse(t *testing.T, origin string) *url.URL {
	t.Helper()
	u, err := url.Parse(origin)
	wantErr(t, err, nil)
	return u
}

// serveGateway serves the gateway of the manual, in front of upstream.
func (p protocol) serveGateway(t *testing.T, upstream http.Handler) string {
	t.Helper()
	gateway, err := newGateway(p.transport(t), parse(t, p.serve(t, upstream)))
	wantErr(t, err, nil)
	return p.serve(t, gateway)
}

func afterEarlyHints(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusEarlyHints)
		h(w, r)
	}
}

func TestGatewayKeepsTheFenceOnlyIfItsUpstreamDoes(t *testing.T) {
	loseWrite := func(w http.ResponseWriter, r *http.Request) {
		_ = fencedstore.ReportWrite(r.Context(), &fencedstore.UnknownOutcomeError{Op: "write"})
		w.WriteHeader(http.StatusInternalServerError)
	}
	eachProtocol(t, func(t *testing.T, p protocol) { //nolint:thelper // it is the test
		for name, c := range map[string]struct {
			upstream   http.Handler
			keepsFence bool
		}{
			"500":             {upstream: requiring(failWith(http.StatusInternalServerError)), keepsFence: true},
			"503":             {upstream: requiring(failWith(http.StatusServiceUnavailable)), keepsFence: true},
			"503 after a 1xx": {upstream: requiring(afterEarlyHints(failWith(http.StatusServiceUnavailable))), keepsFence: true},

			"a lost write":             {upstream: requiring(loseWrite)},
			"a lost write after a 1xx": {upstream: requiring(afterEarlyHints(loseWrite))},
			"a lost answer":            {upstream: requiring(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })},
			"a route without Require":  {upstream: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})},
		} {
			t.Run(name, func(t *testing.T) { p.wantCallerAfterFailure(t, p.serveGateway(t, c.upstream), c.keepsFence) })
		}
	})
}

func TestGatewayPassesResultsOnAfterEarlyHints(t *testing.T) {
	eachProtocol(t, func(t *testing.T, p protocol) { //nolint:thelper // it is the test
		for _, want := range []error{nil, stale} {
			url := p.serveGateway(t, requiring(afterEarlyHints(func(w http.ResponseWriter, _ *http.Request) { httpfence.WriteError(w, want) })))
			err := postAndRead(fenced(t), p.client(t, url), url)
			if want == nil {
				wantErr(t, err, nil)
			} else {
				wantOnly(t, err, fencedstore.ErrStale)
			}
		}
	})
}

func TestGatewayThatCannotReachItsUpstreamKeepsTheFence(t *testing.T) {
	eachProtocol(t, func(t *testing.T, p protocol) { //nolint:thelper // it is the test
		gateway, err := newGateway(p.transport(t), parse(t, closedPort(t)))
		wantErr(t, err, nil)
		p.wantCallerAfterFailure(t, p.serve(t, gateway), true)
	})
}

func TestGatewayThatTimesOutSpendsTheFence(t *testing.T) {
	eachProtocol(t, func(t *testing.T, p protocol) { //nolint:thelper // it is the test
		for _, status := range []int{http.StatusInternalServerError, http.StatusServiceUnavailable} {
			upstream := p.serve(t, requiring(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
			base := p.transport(t)
			base.ResponseHeaderTimeout = 10 * time.Millisecond
			proxy := httputil.NewSingleHostReverseProxy(parse(t, upstream))
			proxy.Transport = clientOn(t, base, upstream).Transport
			proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(status) }
			p.wantCallerAfterFailure(t, p.serve(t, httpfence.Require(nil, proxy)), false)
		}
	})
}

// Require could not tell whether such an upstream still writes. So the upstream must not write at all,
// even if it accepts requests without a fence.
func TestCopiedFenceHeaderIsRefused(t *testing.T) {
	write := func(http.ResponseWriter, *http.Request) { t.Error("the upstream's handler has run") }
	optional := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Fence") == "" {
			write(w, r)
			return
		}
		requiring(write).ServeHTTP(w, r)
	})
	eachProtocol(t, func(t *testing.T, p protocol) { //nolint:thelper // it is the test
		proxy := httputil.NewSingleHostReverseProxy(parse(t, p.serve(t, optional)))
		proxy.Transport = p.transport(t)
		for _, keepsContext := range []bool{true, false} {
			url := p.serve(t, requiring(func(w http.ResponseWriter, r *http.Request) {
				if !keepsContext {
					r = r.WithContext(t.Context())
				}
				proxy.ServeHTTP(w, r)
			}))
			ctx := fenced(t)
			err := postAndRead(ctx, p.client(t, url), url)
			wantErr(t, err, fencedstore.ErrInvalidFence)
			wantOnly(t, err, fencedstore.ErrInvalidFence)
			wantErr(t, fencedstore.CheckSpent(ctx, fence), nil)
		}
	})
}

func TestGatewayThatSetsTheFenceHeaderItselfSpendsTheFence(t *testing.T) {
	eachProtocol(t, func(t *testing.T, p protocol) { //nolint:thelper // it is the test
		for name, upstream := range map[string]http.HandlerFunc{
			"a lost answer": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
			"an early 500": func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(http.StatusInternalServerError)
				_ = http.NewResponseController(w).Flush()
			},
		} {
			t.Run(name, func(t *testing.T) {
				target := parse(t, p.serve(t, requiring(upstream)))
				proxy := &httputil.ReverseProxy{Transport: p.transport(t), Rewrite: func(r *httputil.ProxyRequest) {
					f, _ := fencedstore.FromContext(r.In.Context())
					r.SetURL(target)
					r.Out.Header.Set("Fence", f.String())
				}}
				proxy.ModifyResponse = func(resp *http.Response) error {
					resp.ContentLength = 0 // keeps the proxy from flushing
					return nil
				}
				p.wantCallerAfterFailure(t, p.serve(t, httpfence.Require(nil, proxy)), false)
			})
		}
	})
}

func TestProxyWithoutRequireRelaysTheProof(t *testing.T) {
	eachProtocol(t, func(t *testing.T, p protocol) { //nolint:thelper // it is the test
		proxy := httputil.NewSingleHostReverseProxy(parse(t, p.serve(t, requiring(failWith(http.StatusServiceUnavailable)))))
		proxy.Transport = p.transport(t)
		p.wantCallerAfterFailure(t, p.serve(t, proxy), true)
	})
}

func TestMiddlewareAboveRequireKeepsTheFenceHeader(t *testing.T) {
	after := make(chan string, 1)
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		requiring(func(http.ResponseWriter, *http.Request) {}).ServeHTTP(w, r)
		after <- r.Header.Get("Fence")
	})
	wantErr(t, postAndRead(fenced(t), newClient(t, url), url), nil)
	if got := <-after; got != fence.String() {
		t.Errorf("got the header %q, want the fence", got)
	}
}

func TestRequireBelowRequire(t *testing.T) {
	nested := func(resource string, h http.HandlerFunc) http.Handler {
		return httpfence.Require(nil, httpfence.Require(func(*http.Request) string { return resource }, h))
	}
	eachProtocol(t, func(t *testing.T, p protocol) { //nolint:thelper // it is the test
		for resource, want := range map[string]error{fence.Resource: nil, "other": fencedstore.ErrNoFence} {
			url := p.serve(t, nested(resource, func(_ http.ResponseWriter, r *http.Request) {
				if f, err := fencedstore.FromContext(r.Context()); f != fence {
					t.Errorf("got %v and %v, want the caller's fence", f, err)
				}
			}))
			wantErr(t, postAndRead(fenced(t), p.client(t, url), url), want)
		}
		for _, keepsFence := range []bool{true, false} {
			t.Run(fmt.Sprint("500 keeps the fence: ", keepsFence), func(t *testing.T) {
				p.wantCallerAfterFailure(t, p.serve(t, nested(fence.Resource, func(w http.ResponseWriter, r *http.Request) {
					if !keepsFence {
						useOnAnotherGoroutine(r.Context())
					}
					w.WriteHeader(http.StatusInternalServerError)
				})), keepsFence)
			})
		}
	})
}

func useOnAnotherGoroutine(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { _ = fencedstore.CheckSpent(ctx, fence) })
	wg.Wait()
}
