package httpfence_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

func record(t *testing.T, h http.Handler, method, path string, header http.Header) *httptest.ResponseRecorder {
	t.Helper()
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), method, path, nil)
	r.Header = header
	h.ServeHTTP(w, r)
	return w
}

func recovering(h http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		defer func() { _ = recover() }()
		h.ServeHTTP(w, r)
	}
}

func TestBadFencesDoNotReachTheHandler(t *testing.T) {
	t.Parallel()
	h := httpfence.Require(func(*http.Request) string { return "r" }, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the handler ran for %.40q", r.Header)
	}))
	for status, cases := range map[int][][]string{
		http.StatusPreconditionRequired: {nil, {""}, {"1:secret:other"}},
		http.StatusBadRequest: {
			{"1"},
			{"01:secret:r"},
			{"1:secret:r", "1:secret:r"},
			{"1:secret:r, 2:secret:r"},
			{"1:secret:r,"},
			{"1:secret:r;outer"},
			{"1:secret:r;later"},
			{"1:secret:r," + strings.Repeat(" ", remote.MaxHeader) + "1:h:s"},
		},
	} {
		for _, values := range cases {
			w := record(t, h, http.MethodPost, "/", http.Header{"Fence": values})
			if answer := fmt.Sprint(w.Header(), w.Body); w.Code != status || strings.Contains(answer, "secret") {
				t.Errorf("%.40q: got %d %s, want %d", values, w.Code, answer, status)
			}
		}
	}
}

func TestClaimNeedsPermissionAndAPlausibleID(t *testing.T) {
	t.Parallel()
	store, ctx := memstore.New(), t.Context()
	h := newLedger(store)
	url := serve(t, h.ServeHTTP)
	c, err := httpfence.NewClaimer(newClient(t, url), url+"/fence/claim", nil)
	wantErr(t, err, nil)
	ahead := func(resource string, d time.Duration) fencedstore.Fence {
		return fencedstore.Fence{Resource: resource, ID: time.Now().Add(d).UnixMicro(), Holder: "h"}
	}
	wantErr(t, c.Claim(ctx, ahead("payroll", time.Hour)), remote.ErrForbidden)
	wantErr(t, store.Claim(ctx, ahead("payroll", 0)), nil)
	wantErr(t, c.Claim(ctx, ahead("billing/1", 25*time.Hour)), fencedstore.ErrInvalidFence)
	wantErr(t, c.Claim(ctx, ahead("billing/1", 2*time.Hour)), nil)

	header := http.Header{"Fence": {"1:h:billing/2"}, "Fence-Timeout": {"5s"}}
	for method, want := range map[string]int{http.MethodGet: http.StatusMethodNotAllowed, http.MethodPost: http.StatusBadRequest} {
		if got := record(t, h, method, "/fence/claim", header).Code; got != want {
			t.Errorf("%s: got %d, want %d", method, got, want)
		}
	}
	_, err = httpfence.NewClaimHandler([]fencedstore.Claimer{store}, nil, nil)
	wantErr(t, err, fencedstore.ErrInvalidArgument)
	_, err = httpfence.NewClaimHandler(nil, nil, allowAll)
	wantErr(t, err, fencedstore.ErrInvalidArgument)
}

type claimFunc func(context.Context) error

func (c claimFunc) Claim(ctx context.Context, _ fencedstore.Fence) error { return c(ctx) }

func TestStoreErrorIsLoggedAndNotSent(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	store := claimFunc(func(context.Context) error { return errors.New("db7 is down") })
	h, err := httpfence.NewClaimHandler([]fencedstore.Claimer{store}, &remote.Options{Logger: slog.New(slog.NewJSONHandler(&log, nil))}, allowAll)
	wantErr(t, err, nil)
	w := record(t, h, http.MethodPost, "/", http.Header{"Fence": {"1:secret:r"}})
	if answer := fmt.Sprint(w.Header(), w.Body); w.Code != http.StatusServiceUnavailable || strings.Contains(answer, "db7") {
		t.Errorf("got %d %s, want 503 without the name db7", w.Code, answer)
	}
	if got := log.String(); !strings.Contains(got, "db7") || strings.Contains(got, "secret") {
		t.Errorf("logged %s", got)
	}
}

func TestOnlyALeasedClaimHasALeaseAtTheStore(t *testing.T) {
	t.Parallel()
	leases := make(chan time.Duration, 1)
	h, err := httpfence.NewClaimHandler([]fencedstore.Claimer{claimFunc(func(ctx context.Context) error {
		left, _ := fencedstore.Remaining(ctx)
		leases <- left
		return nil
	})}, nil, allowAll)
	wantErr(t, err, nil)
	url := serve(t, h.ServeHTTP)
	const timeout = 20 * time.Second
	client, err := httpfence.NewClient(&http.Client{Transport: &http.Transport{}, Timeout: timeout}, url)
	wantErr(t, err, nil)
	c, err := httpfence.NewClaimer(client, url, nil)
	wantErr(t, err, nil)
	for _, left := range []time.Duration{0, time.Nanosecond, time.Hour} {
		wantErr(t, c.Claim(fencedstore.NewLeaseContext(t.Context(), fence, func() time.Duration { return left }), fence), nil)
		if got := <-leases; (got > 0) != (left > 0) || got > timeout {
			t.Errorf("with %v left the store sees %v", left, got)
		}
	}
}
