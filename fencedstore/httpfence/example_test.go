package httpfence_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

func newLedger(store fencedstore.Store) http.Handler {
	claims, err := httpfence.NewClaimHandler([]fencedstore.Claimer{store}, nil, func(_ *http.Request, resource string) error {
		if !strings.HasPrefix(resource, "billing/") { // a real service also checks who is calling
			return errors.New("not a billing resource")
		}
		return nil
	})
	if err != nil {
		panic(err)
	}
	month := func(r *http.Request) string { return "billing/" + r.PathValue("month") }
	mux := http.NewServeMux()
	mux.Handle("/fence/claim", claims)
	mux.Handle("POST /close/{month}", httpfence.Require(month, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f, _ := fencedstore.FromContext(r.Context())
		if err := store.Write(r.Context(), f, month(r), []byte("closed")); err != nil && !httpfence.WriteError(w, err) {
			http.Error(w, "cannot close the month", http.StatusInternalServerError)
		}
	})))
	return mux
}

func Example() {
	ledger := httptest.NewServer(newLedger(memstore.New()))
	defer ledger.Close()

	base, ledgerURL := ledger.Client(), ledger.URL
	client, err := httpfence.NewClient(base, ledgerURL)
	if err != nil {
		panic(err)
	}
	claimer, err := httpfence.NewClaimer(client, ledgerURL+"/fence/claim", nil)
	if err != nil {
		panic(err)
	}

	// A Locker with claimer in its Options.Stores issues and claims the fences, and makes the contexts.
	ctx := context.Background()
	paused := fencedstore.Fence{Resource: "billing/2026-12", ID: 41, Holder: fencedstore.NewHolder()}
	successor := fencedstore.Fence{Resource: "billing/2026-12", ID: 42, Holder: fencedstore.NewHolder()}
	fmt.Println(claimer.Claim(ctx, paused), claimer.Claim(ctx, successor))

	for _, f := range []fencedstore.Fence{successor, paused} {
		req, _ := http.NewRequestWithContext(fencedstore.NewContext(ctx, f), http.MethodPost, ledgerURL+"/close/2026-12", nil)
		resp, err := client.Do(req)
		if err != nil {
			fmt.Println(f.ID, "stale:", errors.Is(err, fencedstore.ErrStale))
			continue
		}
		fmt.Println(f.ID, resp.Status)
		_ = resp.Body.Close()
	}
	// Output:
	// <nil> <nil>
	// 42 200 OK
	// 41 stale: true
}
