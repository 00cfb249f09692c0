package httpfence_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

// successes begin an answer that Require holds back whole.
var successes = map[string]func(http.ResponseWriter){
	"a status":        func(w http.ResponseWriter) { w.WriteHeader(http.StatusCreated) },
	"no content":      func(w http.ResponseWriter) { w.WriteHeader(http.StatusNoContent) },
	"a line":          func(w http.ResponseWriter) { _, _ = io.WriteString(w, "created\n") },
	"a length":        func(w http.ResponseWriter) { documentWriters["with its length"](w, "created") },
	"a long document": func(w http.ResponseWriter) { documentWriters["in pieces"](w, document(100_000)) },
	"a redirect": func(w http.ResponseWriter) {
		w.Header().Set("Location", "/created")
		w.WriteHeader(http.StatusSeeOther)
	},
}

// innerWriters stand for middleware between Require and the handler.
var innerWriters = map[string]func(http.ResponseWriter) http.ResponseWriter{
	"directly":               func(w http.ResponseWriter) http.ResponseWriter { return w },
	"second status is eaten": func(w http.ResponseWriter) http.ResponseWriter { return &opaqueWriter{ResponseWriter: w} },
	"the same with security headers": func(w http.ResponseWriter) http.ResponseWriter {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		return &opaqueWriter{ResponseWriter: w}
	},
}

func TestFailureAfterASuccessIsAnUnknownOutcomeThatKeepsTheFence(t *testing.T) {
	t.Parallel()
	for answer, succeed := range successes {
		for path, wrap := range innerWriters {
			for _, status := range []int{http.StatusConflict, http.StatusInternalServerError} {
				t.Run(fmt.Sprint(answer, ", ", path, ", ", status), func(t *testing.T) {
					t.Parallel()
					url := serve(t, httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
						w = wrap(w)
						succeed(w)
						http.Error(w, "cannot commit", status)
					})).ServeHTTP)
					// Other tests in this process spend the shared fence, which makes its requests doubtful.
					own := fencedstore.Fence{Resource: "r", ID: 5, Holder: fencedstore.NewHolder()}
					ctx := fencedstore.NewContext(t.Context(), own)
					_, err := send(ctx, newClient(t, url), http.MethodPost, url, nil)
					wantOnly(t, err, fencedstore.ErrUnknownOutcome)
					if e, ok := errors.AsType[*httpfence.StatusError](err); !ok || e.Code != http.StatusInternalServerError {
						t.Errorf("got %v, want status 500", err)
					}
					wantErr(t, fencedstore.CheckSpent(ctx, own), nil)
				})
			}
		}
	}
}

func TestTimeoutOfAnUnseenWriteAfterASuccessSpendsTheFence(t *testing.T) {
	t.Parallel()
	url := serve(t, httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = fencedstore.FromContext(r.Context())
		w.WriteHeader(http.StatusCreated)
		http.Error(w, "the commit takes too long", http.StatusGatewayTimeout)
	})).ServeHTTP)
	ctx := fenced(t)
	wantOnly(t, postAndRead(ctx, newClient(t, url), url), fencedstore.ErrUnknownOutcome)
	wantErr(t, fencedstore.CheckSpent(ctx, fence), fencedstore.ErrUnknownOutcome)
}

func TestFailureAbortsASuccessThatIsPartlySent(t *testing.T) {
	t.Parallel()
	for failure, fail := range map[string]func(http.ResponseWriter){
		"a status": func(w http.ResponseWriter) { http.Error(w, "cannot commit", http.StatusInternalServerError) },
		"an eaten status": func(w http.ResponseWriter) {
			http.Error(&opaqueWriter{ResponseWriter: w, started: true}, "cannot commit", http.StatusInternalServerError)
		},
		"a recovered panic": func(http.ResponseWriter) { panic("cannot commit") },
	} {
		for how, size := range map[string]int{"after a flush": 10, "at once": 2 * mebibyte} {
			for _, http2 := range []bool{false, true} {
				t.Run(fmt.Sprint(failure, ", ", how, ", HTTP2 ", http2), func(t *testing.T) {
					t.Parallel()
					url, _, client := serveProtocol(t, http2, recovering(httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
						documentWriters[how](w, document(size))
						fail(w)
					}))))
					wantOnly(t, postAndRead(fenced(t), client, url), fencedstore.ErrUnknownOutcome)
				})
			}
		}
	}
}

func TestSecondStatusThatRetractsNoWriteIsIgnored(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		method        string
		first, second int
	}{
		{http.MethodGet, http.StatusOK, http.StatusInternalServerError},
		{http.MethodPost, http.StatusCreated, http.StatusOK},
		{http.MethodPost, http.StatusBadRequest, http.StatusInternalServerError},
	} {
		url := serve(t, httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.first)
			w.WriteHeader(c.second)
		})).ServeHTTP)
		if status, err := send(fenced(t), newClient(t, url), c.method, url, nil); err != nil || status != c.first {
			t.Errorf("%v: got %d, %v; want the first status", c, status, err)
		}
	}
}

// Security middleware sets nosniff early, and many handlers set their content type too late.
func TestLateContentTypeIsNoFailure(t *testing.T) {
	t.Parallel()
	url := serve(t, httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.WriteHeader(http.StatusCreated)
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = io.WriteString(w, "created")
	})).ServeHTTP)
	if status, err := send(fenced(t), newClient(t, url), http.MethodPost, url, nil); err != nil || status != http.StatusCreated {
		t.Errorf("got %d, %v; want 201", status, err)
	}
}

// headerHook is middleware that adds the headers of http.Error when a response begins.
type headerHook struct{ http.ResponseWriter }

func (w headerHook) Write(p []byte) (int, error) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	return w.ResponseWriter.Write(p)
}

func (w headerHook) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func TestHeadersOfOuterMiddlewareAreNoFailure(t *testing.T) {
	t.Parallel()
	h := httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		documentWriters[r.URL.Path[1:]](w, document(2*mebibyte))
		_, _ = io.WriteString(w, "the end")
	}))
	url := serve(t, func(w http.ResponseWriter, r *http.Request) { h.ServeHTTP(headerHook{w}, r) })
	for _, how := range []string{"at once", "in pieces", "after a flush"} {
		wantErr(t, postAndRead(fenced(t), newClient(t, url), url+"/"+how), nil)
	}
}
