package httpfence_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

// protocol makes servers and clients that speak one version of HTTP. The zero value speaks HTTP/1.
type protocol struct{ versions *http.Protocols }

func eachProtocol(t *testing.T, test func(*testing.T, protocol)) {
	t.Helper()
	http2 := protocol{new(http.Protocols)}
	http2.versions.SetUnencryptedHTTP2(true)
	t.Run("HTTP1", func(t *testing.T) { test(t, protocol{}) })
	t.Run("HTTP2", func(t *testing.T) { test(t, http2) })
}

func (p protocol) serve(t *testing.T, h http.Handler) string {
	t.Helper()
	server := httptest.NewUnstartedServer(h)
	server.Config.Protocols = p.versions
	server.Start()
	t.Cleanup(server.Close)
	return server.URL
}

// transport returns a transport that knows nothing of fences.
func (p protocol) transport(t *testing.T) *http.Transport {
	t.Helper()
	transport := &http.Transport{Protocols: p.versions}
	t.Cleanup(transport.CloseIdleConnections)
	return transport
}

func (p protocol) client(t *testing.T, origin string) *http.Client {
	t.Helper()
	return clientOn(t, p.transport(t), origin)
}

func clientOn(t *testing.T, base http.RoundTripper, origin string) *http.Client {
	t.Helper()
	client, err := httpfence.NewClient(&http.Client{Transport: base}, origin)
	wantErr(t, err, nil)
	return client
}

func requiring(h http.HandlerFunc) http.Handler { return httpfence.Require(nil, h) }
