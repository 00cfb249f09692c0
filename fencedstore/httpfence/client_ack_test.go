package httpfence_test

import (
	"context"
	"errors"
	"net/http"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

func TestClientInsistsOnAnAcknowledgement(t *testing.T) {
	t.Parallel()
	unlisted := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("the write was repeated without its fence") })
	ok := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	mux := http.NewServeMux()
	mux.Handle("/fenced", httpfence.Require(func(*http.Request) string { return "outer" }, ok))
	mux.Handle("/bare", ok)
	mux.HandleFunc("/cached", func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Fence-Ack", "4") })
	mux.Handle("/moved", http.RedirectHandler("/fenced", http.StatusPermanentRedirect))
	mux.Handle("/moved-away", http.RedirectHandler(unlisted, http.StatusPermanentRedirect))
	mux.Handle("/fenced-form", httpfence.Require(nil, http.RedirectHandler("/bare", http.StatusSeeOther)))
	mux.Handle("/bare-form", http.RedirectHandler("/fenced", http.StatusSeeOther))
	url := serve(t, mux.ServeHTTP)
	client, err := httpfence.NewClientWith(&http.Client{Transport: &http.Transport{}}, &httpfence.ClientOptions{RequireAck: true}, url)
	wantErr(t, err, nil)
	newHolder := func() context.Context {
		return fencedstore.NewContext(fencedstore.NewContext(t.Context(), fencedstore.Fence{Resource: "outer", ID: 1, Holder: "h"}), fence)
	}
	for _, c := range []struct {
		method, path     string
		ignored, unknown bool
	}{
		{"POST", "/fenced", false, false},
		{"POST", "/moved", false, false},
		{"POST", "/fenced-form", false, false},
		{"POST", "/missing", false, false},
		{"GET", "/bare", false, false},
		{"POST", "/bare", true, true},
		{"POST", "/cached", true, true},
		{"POST", "/bare-form", true, true},
		{"POST", "/moved-away", true, false},
	} {
		_, err := send(newHolder(), client, c.method, url+c.path, nil)
		if (err != nil) != c.ignored || errors.Is(err, remote.ErrNotAcknowledged) != c.ignored || errors.Is(err, fencedstore.ErrUnknownOutcome) != c.unknown {
			t.Errorf("%s %s: got %v; want ErrNotAcknowledged (otherwise nil): %v, ErrUnknownOutcome: %v", c.method, c.path, err, c.ignored, c.unknown)
		}
	}
	_, err = send(t.Context(), client, http.MethodPost, url+"/bare", nil)
	wantErr(t, err, nil)
	_, err = send(newHolder(), newClient(t, url), http.MethodPost, url+"/bare", nil)
	wantErr(t, err, nil)
}
