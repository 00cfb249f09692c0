package httpfence_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync/atomic"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
	"github.com/fenced-go/fenced/fencedstore/storetest"
	"github.com/fenced-go/fenced/internal/testenv/reusetest"
)

func wantErr(tb testing.TB, got, want error) {
	tb.Helper()
	if !errors.Is(got, want) {
		tb.Fatalf("got %v, want %v", got, want)
	}
}

func serve(tb testing.TB, h http.HandlerFunc) string {
	tb.Helper()
	server := httptest.NewServer(h)
	tb.Cleanup(server.Close)
	return server.URL
}

// newClient returns a fencing client with its own connection pool, because closing any
// httptest.Server closes the idle connections of http.DefaultTransport.
func newClient(tb testing.TB, origins ...string) *http.Client {
	tb.Helper()
	transport, err := httpfence.NewTransport(&http.Transport{MaxIdleConnsPerHost: 16}, origins...)
	wantErr(tb, err, nil)
	tb.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

func send(ctx context.Context, client *http.Client, method, url string, body []byte) (status int, err error) {
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	if method == http.MethodPatch {
		req.Header.Set("Idempotency-Key", "1") // allows net/http to resend the request
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}

func allowAll(*http.Request, string) error { return nil }

// replica runs an HTTP service over store, and sends its claims and writes to that service.
type replica struct {
	*httpfence.Claimer
	store     fencedstore.Store
	client    *http.Client
	url       string
	loseReply atomic.Bool
	// redirect is an optional hook that runs after the next write. The server then answers 303,
	// which makes the client repeat the write.
	redirect atomic.Pointer[func()]
}

func newReplica(tb testing.TB, store fencedstore.Store, loseReply bool) *replica {
	tb.Helper()
	if other, ok := store.(*replica); ok {
		store = other.store
	}
	opts := &remote.Options{MaxID: func() int64 { return math.MaxInt64 }}
	claims, err := httpfence.NewClaimHandler([]fencedstore.Claimer{store}, opts, allowAll)
	wantErr(tb, err, nil)
	p, mux := &replica{store: store}, http.NewServeMux()
	p.loseReply.Store(loseReply)
	mux.Handle("/claim", claims)
	mux.Handle("/", httpfence.Require(nil, p))
	p.url = serve(tb, func(w http.ResponseWriter, r *http.Request) {
		mux.ServeHTTP(w, r)
		if p.loseReply.Swap(false) {
			panic(http.ErrAbortHandler)
		}
	})
	p.client = newClient(tb, p.url)
	p.Claimer, err = httpfence.NewClaimer(p.client, p.url+"/claim", opts)
	wantErr(tb, err, nil)
	return p
}

func (p *replica) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	value, err := io.ReadAll(r.Body)
	if r.Method == http.MethodDelete {
		value = nil
	}
	f, _ := fencedstore.FromContext(r.Context())
	if err == nil {
		err = p.store.Write(r.Context(), f, r.URL.Query().Get("key"), value)
	}
	if err != nil && !httpfence.WriteError(w, err) {
		w.WriteHeader(http.StatusInternalServerError)
	}
	if meanwhile := p.redirect.Swap(nil); meanwhile != nil {
		(*meanwhile)()
		http.Redirect(w, r, r.URL.String(), http.StatusSeeOther)
	}
}

func (p *replica) Write(ctx context.Context, f fencedstore.Fence, key string, value []byte) error {
	method := http.MethodPut
	if value == nil {
		method = http.MethodDelete
	}
	// The conformance suite expects an error for a nil context. We only call NewSplitCall to get
	// that error.
	if ctx == nil {
		_, err := remote.NewSplitCall(ctx, nil)
		return err
	}
	_, err := send(fencedstore.NewContext(ctx, f), p.client, method, p.url+"/?key="+url.QueryEscape(key), value)
	return err
}

func (p *replica) Read(ctx context.Context, key string) ([]byte, error) {
	return p.store.Read(ctx, key)
}

func TestConformance(t *testing.T) {
	t.Parallel()
	h := storetest.Harness{
		Reports:    true,
		NilContext: true,
		Skip:       map[string]string{"forgotten-holders-stay-refused": "the marks are in the service's store, which forgets them"},
		Parallel:   true,
		New:        func(tb testing.TB) fencedstore.Store { tb.Helper(); return newReplica(tb, memstore.New(), false) },
		Reopen: func(tb testing.TB, s fencedstore.Store) fencedstore.Store {
			tb.Helper()
			return newReplica(tb, s, false)
		},
		LoseReply: func(tb testing.TB, s fencedstore.Store) fencedstore.Store {
			tb.Helper()
			return newReplica(tb, s, true)
		},
		Interrupt: func(tb testing.TB, s fencedstore.Store, meanwhile func()) fencedstore.Store {
			tb.Helper()
			p := newReplica(tb, s, false)
			p.redirect.Store(&meanwhile)
			return p
		},
		// Use a closed port, so that writes definitely fail. A 5xx would leave their outcome
		// unknown.
		ReadOnly: func(tb testing.TB, s fencedstore.Store) (fencedstore.Store, func()) {
			tb.Helper()
			p := &replica{store: s, url: closedPort(tb)}
			p.client = newClient(tb, p.url)
			var err error
			p.Claimer, err = httpfence.NewClaimer(p.client, p.url+"/claim", nil)
			wantErr(tb, err, nil)
			return p, func() {}
		},
		Check: func(tb testing.TB, unsafe bool) error {
			tb.Helper()
			url := map[bool]string{false: "https://ledger.example", true: "http://ledger.example"}[unsafe]
			if names := findingNames(tb, nil, url); names != "" {
				return errors.New(names)
			}
			return nil
		},
	}
	storetest.Run(t, h)
	reusetest.Run(t, h)
}
