package s3compat_test

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// front puts a handler before a server. The handler passes a request on by calling next.
func front(tb testing.TB, srv server, handle func(w http.ResponseWriter, r *http.Request, next http.Handler)) server {
	tb.Helper()
	next := newProxy(tb, srv.url)
	h := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handle(w, r, next)
		next.take()
	}))
	tb.Cleanup(func() { h.CloseClientConnections(); h.Close() })
	return srv.via(h.URL)
}

// rejecting answers a request with the error that reject returns for it, unless the status is 0.
func rejecting(tb testing.TB, srv server, reject func(r *http.Request) (status int, code string)) server {
	tb.Helper()
	return front(tb, srv, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		status, code := reject(r)
		if status == 0 {
			next.ServeHTTP(w, r)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		answer(w, status, code)
	})
}

// distant delays every request, half on the way there and half on the way back.
func distant(tb testing.TB, srv server, roundTrip time.Duration) server {
	tb.Helper()
	return front(tb, srv, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		<-time.After(roundTrip / 2)
		next.ServeHTTP(w, r) // small answers are buffered until the handler returns
		<-time.After(roundTrip / 2)
	})
}

// flipBit damages the body of a request.
func flipBit(r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	body[len(body)/2] ^= 1
	r.Body = io.NopCloser(bytes.NewReader(body))
}
