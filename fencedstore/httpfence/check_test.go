package httpfence_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

func TestCheckFindsTheClaimEndpoint(t *testing.T) {
	t.Parallel()
	url := serve(t, newLedger(memstore.New()).ServeHTTP)
	check := func(ctx context.Context, client *http.Client, url string) error {
		c, err := httpfence.NewClaimer(client, url, nil)
		wantErr(t, err, nil)
		return c.Check(ctx)
	}
	for _, client := range []*http.Client{newClient(t, url), {Transport: &http.Transport{}}} {
		wantErr(t, check(fenced(t), client, url+"/fence/claim"), nil)
		if e, ok := errors.AsType[*httpfence.StatusError](check(t.Context(), client, url+"/typo")); !ok || e.Code != http.StatusNotFound {
			t.Errorf("got %v, want status 404", e)
		}
		wantOnly(t, check(t.Context(), client, closedPort(t)), nil)
	}
	var none context.Context
	wantErr(t, check(none, nil, url), fencedstore.ErrInvalidArgument)
}

// findingNames returns the names of CheckDurability's warnings. No request is sent to url.
func findingNames(tb testing.TB, client *http.Client, url string) string {
	tb.Helper()
	c, err := httpfence.NewClaimer(client, url, nil)
	wantErr(tb, err, nil)
	findings, err := c.CheckDurability(tb.Context())
	wantErr(tb, err, nil)
	var names []string
	for _, f := range findings {
		names = append(names, f.Name)
	}
	return strings.Join(names, " ")
}

func TestUnsafeClientSettingsAreFound(t *testing.T) {
	t.Parallel()
	const ledger = "https://ledger.example"
	before, err := httpfence.NewClient(&http.Client{Timeout: time.Second}, ledger)
	wantErr(t, err, nil)
	after := newClient(t, ledger)
	after.Timeout = time.Second
	for _, c := range []struct {
		client    *http.Client
		url, want string
	}{
		{before, ledger, ""},
		{after, ledger, "timeout"},
		{&http.Client{Transport: traced{after.Transport}, Timeout: time.Second}, ledger, "timeout"},
		{&http.Client{Transport: traced{http.DefaultTransport}, Timeout: time.Second}, "http://127.0.0.1:1", ""},
		{before, "https://other.example", "transport"},
		{newClient(t, ledger, "http://other.example"), ledger, "tls"},
		{nil, "http://localhost", ""},
		{nil, "http://[::1]:8080", ""},
	} {
		if got := findingNames(t, c.client, c.url); got != c.want {
			t.Errorf("%s: got %q, want %q", c.url, got, c.want)
		}
	}
}

func TestClaimHandlerBehindRequireIsFound(t *testing.T) {
	t.Parallel()
	url := serve(t, httpfence.Require(nil, newLedger(memstore.New())).ServeHTTP)
	for _, path := range []string{"/fence/claim", "/typo"} {
		c, err := httpfence.NewClaimer(nil, url+path, nil)
		wantErr(t, err, nil)
		leased := fencedstore.NewLeaseContext(t.Context(), fence, func() time.Duration { return time.Minute })
		for want, err := range map[error]error{fencedstore.ErrNoFence: c.Check(t.Context()), fencedstore.ErrInvalidFence: c.Claim(leased, fence)} {
			if !errors.Is(err, want) || !strings.Contains(err.Error(), "outside") {
				t.Errorf("%s: got %v, want a %v that says where the claim handler goes", path, err, want)
			}
		}
	}
}

// traced stands for middleware, such as tracing, that hides the type of the transport.
type traced struct{ http.RoundTripper }
