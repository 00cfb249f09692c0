package httpfence_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

func newGateway(base http.RoundTripper, target *url.URL) (http.Handler, error) {
	transport, err := httpfence.NewTransport(base, target.String())
	if err != nil {
		return nil, err
	}
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = transport
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, err error) {
		// Pass a refusal on. After any other error, Require knows whether the caller's lock must end.
		if errors.Is(err, fencedstore.ErrUnknownOutcome) || !httpfence.WriteError(w, err) {
			w.WriteHeader(http.StatusBadGateway)
		}
	}
	return httpfence.Require(nil, proxy), nil
}

func Example_gateway() {
	ctx := context.Background()
	store := memstore.New()
	ledger := httptest.NewServer(newLedger(store))
	defer ledger.Close()
	ledgerURL, _ := url.Parse(ledger.URL)
	handler, err := newGateway(nil, ledgerURL)
	if err != nil {
		panic(err)
	}
	gateway := httptest.NewServer(handler)
	defer gateway.Close()
	client, err := httpfence.NewClient(gateway.Client(), gateway.URL)
	if err != nil {
		panic(err)
	}

	paused := fencedstore.Fence{Resource: "billing/2026-12", ID: 41, Holder: fencedstore.NewHolder()}
	successor := fencedstore.Fence{Resource: "billing/2026-12", ID: 42, Holder: fencedstore.NewHolder()}
	fmt.Println(store.Claim(ctx, successor))
	for _, f := range []fencedstore.Fence{successor, paused} {
		req, _ := http.NewRequestWithContext(fencedstore.NewContext(ctx, f), http.MethodPost, gateway.URL+"/close/2026-12", nil)
		resp, err := client.Do(req)
		if err != nil {
			fmt.Println(f.ID, "stale:", errors.Is(err, fencedstore.ErrStale))
			continue
		}
		fmt.Println(f.ID, resp.Status)
		_ = resp.Body.Close()
	}
	// Output:
	// <nil>
	// 42 200 OK
	// 41 stale: true
}
