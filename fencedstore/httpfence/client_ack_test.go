package httpfence_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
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
	client := newClient(t, url)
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
	_, err := send(fencedstore.WithoutFences(newHolder()), client, http.MethodPost, url+"/bare", nil)
	wantErr(t, err, nil)
}

func TestEveryAnswerFromBelowRequireIsAcknowledged(t *testing.T) {
	t.Parallel()
	for name, answer := range map[string]func(http.ResponseWriter){
		"nothing":         func(http.ResponseWriter) {},
		"204":             func(w http.ResponseWriter) { w.WriteHeader(http.StatusNoContent) },
		"304":             func(w http.ResponseWriter) { w.WriteHeader(http.StatusNotModified) },
		"a stream":        func(w http.ResponseWriter) { documentWriters["after a flush"](w, "line") },
		"cleared headers": func(w http.ResponseWriter) { clear(w.Header()) },
		"the stored answer of an earlier holder": func(w http.ResponseWriter) {
			w.Header().Set("Fence-Ack", "4")
			w.WriteHeader(http.StatusCreated)
		},
	} {
		url := serve(t, httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { answer(w) })).ServeHTTP)
		if err := postAndRead(fenced(t), newClient(t, url), url); err != nil {
			t.Errorf("%s: got %v, want no error", name, err)
		}
	}
}

func TestAllowNoAckAcceptsARouteWithoutRequire(t *testing.T) {
	t.Parallel()
	url := serve(t, func(http.ResponseWriter, *http.Request) {})
	client, err := httpfence.NewClientWith(&http.Client{Transport: &http.Transport{}}, &httpfence.ClientOptions{AllowNoAck: true}, url)
	wantErr(t, err, nil)
	wantErr(t, postAndRead(fenced(t), client, url), nil)
}

func TestMissingAcknowledgmentNamesItsCause(t *testing.T) {
	t.Parallel()
	for advice, h := range map[string]http.HandlerFunc{
		"put httpfence.Require around the route": func(http.ResponseWriter, *http.Request) {},
		"move that cache below":                  func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Fence-Ack", "4") },
		"has panicked":                           recovering(httpfence.Require(nil, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("bad item") }))),
	} {
		url := serve(t, h)
		err := postAndRead(fenced(t), newClient(t, url), url)
		if !errors.Is(err, remote.ErrNotAcknowledged) || !strings.Contains(err.Error(), advice) {
			t.Errorf("got %v, want ErrNotAcknowledged with %q", err, advice)
		}
	}
}

// A gateway and its service each send a line. Only the first line counts.
func TestJoinedAcknowledgmentsAreRead(t *testing.T) {
	t.Parallel()
	eachProtocol(t, func(t *testing.T, p protocol) { //nolint:thelper // it is the test
		for joined, want := range map[string]error{"5, 5": nil, "5,1": nil, "5 ,5": nil, "4, 5": remote.ErrNotAcknowledged, ", 5": remote.ErrNotAcknowledged} {
			url := p.serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Fence-Ack", joined) }))
			if err := postAndRead(fenced(t), p.client(t, url), url); !errors.Is(err, want) {
				t.Errorf("%q: got %v, want %v", joined, err, want)
			}
		}
	})
}
