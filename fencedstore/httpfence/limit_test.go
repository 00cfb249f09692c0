package httpfence_test

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

func TestBodyLimitsWorkAsWithoutRequire(t *testing.T) {
	t.Parallel()
	limited := func(limit int64, status int) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, limit)).Decode(new(string)); err != nil {
				http.Error(w, "too large", status)
			}
		}
	}
	form := func(w http.ResponseWriter, r *http.Request) {
		if err := r.ParseForm(); err != nil {
			w.WriteHeader(http.StatusBadRequest)
		}
	}
	for name, c := range map[string]struct {
		h          http.HandlerFunc
		size       int
		outerLimit int64
		closes     bool
	}{
		"too large":              {limited(100, 413), 9000, 0, true},
		"too large, any status":  {limited(5000, 200), 9000, 0, true},
		"below an outer limit":   {limited(100, 400), 9000, 1 << 20, true},
		"within the limit":       {limited(9002, 413), 9000, 0, false},
		"unread":                 {http.NotFound, 9000, 0, false},
		"form beyond 10 MB":      {form, 11 << 20, 12 << 20, false},
		"form, the default size": {form, 9000, 0, false},
	} {
		for _, http2 := range []bool{false, true} {
			for which, h := range []http.Handler{c.h, httpfence.Require(nil, c.h), httpfence.Require(nil, httpfence.Require(nil, c.h))} {
				if c.outerLimit > 0 {
					h = http.MaxBytesHandler(h, c.outerLimit)
				}
				url, _, client := serveProtocol(t, http2, h)
				req, err := http.NewRequestWithContext(fenced(t), http.MethodPost, url, strings.NewReader(`"`+strings.Repeat("a", c.size)+`"`))
				wantErr(t, err, nil)
				req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
				resp, err := client.Do(req)
				wantErr(t, err, nil)
				_, _ = io.Copy(io.Discard, resp.Body)
				wantErr(t, resp.Body.Close(), nil)
				if want := c.closes && !http2; resp.Close != want || (!c.closes && resp.StatusCode == http.StatusBadRequest) {
					t.Errorf("%s, HTTP2 %v, behind %d Require: got status %d and Close %v, want Close %v", name, http2, which, resp.StatusCode, resp.Close, want)
				}
			}
		}
	}
}

type bufferedBody struct{ *strings.Reader }

func (bufferedBody) Close() error { return nil }

func TestBodyIsNotWrappedWhereNoConnectionCanBeClosed(t *testing.T) {
	t.Parallel()
	for http2, body := range map[bool]io.ReadCloser{false: bufferedBody{strings.NewReader("a")}, true: io.NopCloser(strings.NewReader("a"))} {
		h := httpfence.Require(nil, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.Body != body {
				t.Errorf("HTTP2 %v: got a %T, want the %T", http2, r.Body, body)
			}
		}))
		url, _, client := serveProtocol(t, http2, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.Body = body
			h.ServeHTTP(w, r)
		}))
		req, err := http.NewRequestWithContext(fenced(t), http.MethodPost, url, nil)
		wantErr(t, err, nil)
		resp, err := client.Do(req)
		wantErr(t, err, nil)
		wantErr(t, resp.Body.Close(), nil)
	}
}
