package s3test

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// Front puts a handler before a server. The handler passes a request on by calling next.
func Front(tb testing.TB, srv Server, handle func(w http.ResponseWriter, r *http.Request, next http.Handler)) Server {
	tb.Helper()
	next := NewProxy(tb, srv.URL)
	h := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handle(w, r, next)
		next.Take()
	}))
	tb.Cleanup(func() { h.CloseClientConnections(); h.Close() })
	return srv.Via(h.URL)
}

// Rejecting answers a request with the error that reject returns for it, unless the status is 0.
func Rejecting(tb testing.TB, srv Server, reject func(r *http.Request) (status int, code string)) Server {
	tb.Helper()
	return Front(tb, srv, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		status, code := reject(r)
		if status == 0 {
			next.ServeHTTP(w, r)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		Answer(w, status, code)
	})
}

// Distant delays every request, half on the way there and half on the way back.
func Distant(tb testing.TB, srv Server, roundTrip time.Duration) Server {
	tb.Helper()
	return Front(tb, srv, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		time.Sleep(roundTrip / 2)
		next.ServeHTTP(w, r) // small answers are buffered until the handler returns
		time.Sleep(roundTrip / 2)
	})
}

// FlipBit damages the body of a request.
func FlipBit(r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	body[len(body)/2] ^= 1
	r.Body = io.NopCloser(bytes.NewReader(body))
}
