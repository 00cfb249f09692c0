package main

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

// compareHTTP measures the overhead that httpfence adds to a request. The handlers do no work, so
// that the overhead is as visible as possible.
func compareHTTP(ctx context.Context, p *rounds.Program) error {
	empty := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }
	piece := make([]byte, 4<<10)
	long := func(w http.ResponseWriter, _ *http.Request) { // Require holds all of this answer
		for range 64 {
			_, _ = w.Write(piece)
		}
	}
	return errors.Join(
		compareHandler(ctx, p, "POST to an empty handler", "http_vs_unwrapped", empty),
		compareHandler(ctx, p, "POST with an answer of 256 KiB", "http_256KiB_vs_unwrapped", long),
	)
}

func compareHandler(ctx context.Context, p *rounds.Program, title, ratio string, h http.HandlerFunc) error {
	const callers = 16
	mux := http.NewServeMux()
	mux.Handle("/a", h)
	mux.Handle("/b", httpfence.Require(func(*http.Request) string { return fence.Resource }, h))
	server := httptest.NewServer(mux)
	defer server.Close()
	base := &http.Transport{MaxIdleConnsPerHost: callers}
	transport, err := httpfence.NewTransport(base, server.URL)
	if err != nil {
		return err
	}
	lenient, err := httpfence.NewTransportWith(base, &httpfence.ClientOptions{AllowNoAck: true}, server.URL)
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
			_, err = io.Copy(io.Discard, resp.Body)
			if resp.StatusCode >= http.StatusMultipleChoices {
				err = errors.New(resp.Status)
			}
			return errors.Join(err, resp.Body.Close())
		}}
	}
	r, err := p.Compare(ctx, plan(p, title, callers),
		post("bare", base, "/a"), post("unwrapped", lenient, "/a"), post("fenced", transport, "/b"))
	if err != nil {
		return err
	}
	p.Printf("transport and middleware together: %.2f of bare\n", r.Ratio(rounds.PerSecond, "fenced", "bare").Mid)
	p.Report.AtLeast(ratio, r.Ratio(rounds.PerSecond, "fenced", "unwrapped"), 0.95)
	return nil
}
