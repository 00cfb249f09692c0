package httpfence_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// These tests are not parallel. A lost write that lacks a request's context keeps every running request
// with its holder from being settled.

// wantCallerAfterFailure sends a write whose outcome must be unknown, and checks whether its fence is
// still usable.
func wantCallerAfterFailure(t *testing.T, url string, keepsFence bool) {
	t.Helper()
	protocol{}.wantCallerAfterFailure(t, url, keepsFence)
}

func (p protocol) wantCallerAfterFailure(t *testing.T, url string, keepsFence bool) {
	t.Helper()
	ctx := fenced(t)
	wantOnly(t, postAndRead(ctx, p.client(t, url), url), fencedstore.ErrUnknownOutcome)
	if err := fencedstore.CheckSpent(ctx, fence); (err == nil) != keepsFence {
		t.Errorf("got %v for the next call, want the fence to be usable: %t", err, keepsFence)
	}
}

func serveRequiring(t *testing.T, h http.HandlerFunc) string {
	t.Helper()
	return protocol{}.serveRequiring(t, h)
}

func (p protocol) serveRequiring(t *testing.T, h http.HandlerFunc) string {
	t.Helper()
	return p.serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if recover() != nil {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}()
		httpfence.Require(nil, h).ServeHTTP(w, r)
	}))
}

func claimedStore(t *testing.T) *memstore.Store {
	t.Helper()
	store := memstore.New()
	wantErr(t, store.Claim(t.Context(), fence), nil)
	return store
}

func failWith(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "bad item", status) }
}

func TestFailureSpendsTheFenceOnlyIfTheRequestCanWriteLate(t *testing.T) {
	store := claimedStore(t)
	write := func(ctx context.Context) { _ = store.Write(ctx, fence, "k", nil) }
	lose := func(ctx context.Context) {
		_ = fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Op: "write", Fence: fence})
	}
	take := func(ctx context.Context) { _, _ = fencedstore.FromContext(ctx) }
	answerAfter := func(status int, steps ...func(context.Context)) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			for _, step := range steps {
				step(r.Context())
			}
			w.WriteHeader(status)
		}
	}
	failAfter := func(work func(context.Context)) http.HandlerFunc {
		return answerAfter(http.StatusInternalServerError, work)
	}
	timeOutAfterWrite := func(w http.ResponseWriter, r *http.Request) {
		ctx, giveUp := context.WithCancel(r.Context())
		defer giveUp()
		http.TimeoutHandler(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			write(ctx)
			giveUp()
			<-t.Context().Done()
		}), time.Hour, "").ServeHTTP(w, r.WithContext(ctx))
	}
	for name, c := range map[string]struct {
		handler    http.HandlerFunc
		keepsFence bool
	}{
		"500":               {handler: failWith(http.StatusInternalServerError), keepsFence: true},
		"500 after a write": {handler: failAfter(write), keepsFence: true},
		"a panic":           {handler: failAfter(func(context.Context) { panic("bad item") }), keepsFence: true},
		"500 with a long body": {keepsFence: true, handler: func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, strings.Repeat("x", 100_000), http.StatusInternalServerError)
		}},
		"408":               {handler: failWith(http.StatusRequestTimeout), keepsFence: true},
		"499":               {handler: failWith(499), keepsFence: true},
		"502":               {handler: failWith(http.StatusBadGateway), keepsFence: true},
		"503":               {handler: failWith(http.StatusServiceUnavailable), keepsFence: true},
		"504":               {handler: failWith(http.StatusGatewayTimeout), keepsFence: true},
		"503 after a write": {handler: answerAfter(http.StatusServiceUnavailable, take, write), keepsFence: true},
		"500 with a fence that no store has seen": {handler: failAfter(take), keepsFence: true},

		"503 with a fence that no store has seen":              {handler: answerAfter(http.StatusServiceUnavailable, take)},
		"503 after a lost write":                               {handler: answerAfter(http.StatusServiceUnavailable, lose)},
		"503 from timeout middleware":                          {handler: timeOutAfterWrite},
		"500 after a lost write":                               {handler: failAfter(lose)},
		"500 after a lost write without the request's context": {handler: failAfter(func(context.Context) { lose(t.Context()) })},
		"500 after a write on another goroutine": {handler: failAfter(func(ctx context.Context) {
			done := make(chan struct{})
			go func() {
				defer close(done)
				write(ctx)
			}()
			<-done
		})},
		"400 after a lost write": {handler: func(w http.ResponseWriter, r *http.Request) {
			lose(r.Context())
			http.Error(w, "bad item", http.StatusBadRequest)
		}},
		"a success after a lost write": {handler: func(_ http.ResponseWriter, r *http.Request) { lose(r.Context()) }},
		"a long success before a lost write": {handler: func(w http.ResponseWriter, r *http.Request) {
			_, _ = w.Write(make([]byte, 2<<20))
			lose(r.Context())
		}},
		"500 before the handler has ended": {handler: func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusInternalServerError)
			_ = http.NewResponseController(w).Flush()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			eachProtocol(t, func(t *testing.T, p protocol) { //nolint:thelper // it is the test
				p.wantCallerAfterFailure(t, p.serveRequiring(t, c.handler), c.keepsFence)
			})
		})
	}
}

func TestFailureOfAServiceWithoutRequireSpendsTheFence(t *testing.T) {
	for _, status := range []int{408, 499, 500, 502, 503, 504} {
		wantCallerAfterFailure(t, serve(t, failWith(status)), false)
	}
}

// Timeout middleware answers while the real handler goes on.
func TestHandlerCannotWriteAfterItsCallerHasKeptTheFence(t *testing.T) {
	store := claimedStore(t)
	left := make(chan context.Context, 1)
	wantCallerAfterFailure(t, serveRequiring(t, func(w http.ResponseWriter, r *http.Request) {
		left <- context.WithoutCancel(r.Context())
		w.WriteHeader(http.StatusInternalServerError)
	}), true)
	ctx := <-left
	wantErr(t, store.Write(ctx, fence, "k", nil), context.Canceled)
	_, err := fencedstore.FromContext(ctx)
	wantErr(t, err, context.Canceled)
	_, err = store.Read(t.Context(), "k")
	wantErr(t, err, fencedstore.ErrNotFound)
}

func TestHandlerCanWriteAfterItsSuccess(t *testing.T) {
	left := make(chan context.Context, 1)
	url := serveRequiring(t, func(_ http.ResponseWriter, r *http.Request) { left <- context.WithoutCancel(r.Context()) })
	wantErr(t, postAndRead(fenced(t), newClient(t, url), url), nil)
	wantErr(t, claimedStore(t).Write(<-left, fence, "k", nil), nil)
}
