package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

// compareHTTP measures the overhead that httpfence adds to a request. The handler does nothing, so
// that the overhead is as visible as possible.
func compareHTTP(ctx context.Context, p *rounds.Program) error {
	const callers = 16
	empty := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	mux := http.NewServeMux()
	mux.Handle("/a", empty)
	mux.Handle("/b", httpfence.Require(func(*http.Request) string { return fence.Resource }, empty))
	server := httptest.NewServer(mux)
	defer server.Close()
	base := &http.Transport{MaxIdleConnsPerHost: callers}
	transport, err := httpfence.NewTransport(base, server.URL)
	if err != nil {
		return err
	}
	fenced := fencedstore.NewContext(context.WithoutCancel(ctx), fence)
	post := func(name string, transport http.RoundTripper, path string) rounds.Variant {
		client := &http.Client{Transport: transport}
		return rounds.Variant{Name: name, Do: func(context.Context, int) error {
			req, err := http.NewRequestWithContext(fenced, http.MethodPost, server.URL+path, nil)
			if err != nil {
				return err
			}
			resp, err := client.Do(req)
			if err != nil {
				return err
			}
			if resp.StatusCode != http.StatusNoContent {
				err = errors.New(resp.Status)
			}
			return errors.Join(err, resp.Body.Close())
		}}
	}
	r, err := p.Compare(ctx, plan(p, "POST to an empty handler", callers),
		post("bare", base, "/a"), post("unwrapped", transport, "/a"), post("fenced", transport, "/b"))
	if err != nil {
		return err
	}
	p.Printf("transport and middleware together: %.2f of bare\n", r.Ratio(rounds.PerSecond, "fenced", "bare").Mid)
	p.Report.AtLeast("http_vs_unwrapped", r.Ratio(rounds.PerSecond, "fenced", "unwrapped"), 0.95)
	return nil
}
