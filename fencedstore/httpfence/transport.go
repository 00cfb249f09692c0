package httpfence

import (
	"cmp"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// Transport sends the fences of a request's context to listed origins. It is safe for concurrent use.
//
// Unlike other RoundTrippers it returns some responses as errors, so that errors.Is works through
// any client library. A refusal is the error that the service's store gave. For a request with
// fences and a method other than GET, HEAD and OPTIONS, a lost answer or a 5xx status is a
// [fencedstore.ErrUnknownOutcome]; the latter wraps a *[StatusError].
type Transport struct {
	base    http.RoundTripper
	origins []origin
	timeout time.Duration // set by NewClient
}

// NewTransport wraps base, or [http.DefaultTransport] if that is nil. Each origin is a scheme, a
// host and an optional port, such as https://ledger.example. Requests to others pass unchanged.
//
// Prefer [NewClient]. When the Timeout of an http.Client passes, net/http keeps only the text of
// its transport's error, which then no longer matches ErrUnknownOutcome.
func NewTransport(base http.RoundTripper, origins ...string) (*Transport, error) {
	if len(origins) == 0 {
		return nil, pkg.Invalid("origins", "is empty")
	}
	if base == nil {
		base = http.DefaultTransport
	}
	t := &Transport{base: base}
	for _, text := range origins {
		u, err := parseURL("origin", text)
		if err != nil {
			return nil, err
		}
		if u.RequestURI() != "/" {
			return nil, pkg.Invalid("origin", "must have no path or query: fences go to every path of it")
		}
		t.origins = append(t.origins, originOf(u))
	}
	return t, nil
}

// RoundTrip implements [http.RoundTripper].
func (t *Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if !t.trusts(req) {
		return t.send(req)
	}
	call, err := remote.NewCall(req.Context(), func(s fencedstore.Claimer) bool {
		c, ok := s.(*Claimer)
		return ok && originOf(c.url) == originOf(req.URL)
	})
	if err != nil {
		if req.Body != nil {
			_ = req.Body.Close()
		}
		return nil, err
	}
	resp, err := exchange(call, req, t.send)
	return resp, remote.ReportUnknown(req.Context(), err)
}

// CloseIdleConnections lets [http.Client.CloseIdleConnections] reach the base transport.
func (t *Transport) CloseIdleConnections() { (&http.Client{Transport: t.base}).CloseIdleConnections() }

// trusts reports whether req, and each request that was redirected to it, has a listed origin.
func (t *Transport) trusts(req *http.Request) bool {
	for req != nil && slices.Contains(t.origins, originOf(req.URL)) {
		if req.Response == nil {
			return true
		}
		req = req.Response.Request
	}
	return false
}

// withFence leaves header unchanged, because http.Client copies it to the targets of redirects.
func withFence(header http.Header, value string) http.Header {
	h := make(http.Header, len(header)+1)
	maps.Copy(h, header)
	h[remote.FenceHeader] = []string{value}
	return h
}

type origin struct{ scheme, host, port string }

var defaultPorts = map[string]string{"http": "80", "https": "443"}

func originOf(u *url.URL) origin {
	return origin{u.Scheme, strings.ToLower(u.Hostname()), cmp.Or(u.Port(), defaultPorts[u.Scheme])}
}

// parseURL does not quote text, which may have a password.
func parseURL(name, text string) (*url.URL, error) {
	u, err := url.Parse(strings.TrimSpace(text))
	if err != nil || defaultPorts[u.Scheme] == "" || u.Hostname() == "" || strings.Contains(u.Host, "*") {
		return nil, pkg.Invalid(name, "must begin with http:// or https:// and one host")
	}
	return u, nil
}
