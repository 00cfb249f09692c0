package httpfence_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

var fence = fencedstore.Fence{Resource: "r", ID: 5, Holder: "h"}

func fenced(t *testing.T) context.Context {
	t.Helper()
	return fencedstore.NewContext(t.Context(), fence)
}

func TestFencesGoOnlyToListedOrigins(t *testing.T) {
	t.Parallel()
	seen := make(chan string, 1)
	h := func(w http.ResponseWriter, r *http.Request) {
		if to := r.FormValue("to"); to != "" {
			http.Redirect(w, r, to, http.StatusTemporaryRedirect)
			return
		}
		seen <- r.Header.Get("Fence")
	}
	listed, other := serve(t, h), serve(t, h)
	// Without AllowNoAck, the client would not even follow the redirect to the other origin.
	client, err := httpfence.NewClientWith(&http.Client{Transport: &http.Transport{}}, &httpfence.ClientOptions{AllowNoAck: true}, " "+strings.ToUpper(listed)+"/\n")
	wantErr(t, err, nil)
	for url, want := range map[string]string{
		listed: "5:h:r", listed + "?to=/moved": "5:h:r", other: "", listed + "?to=" + other: "", other + "?to=" + listed: "",
	} {
		_, err := send(fenced(t), client, http.MethodPost, url, nil)
		wantErr(t, err, nil)
		if got := <-seen; got != want {
			t.Errorf("%s: got %q, want %q", url, got, want)
		}
	}
	for _, origins := range [][]string{nil, {""}, {"ledger:80"}, {"ftp://ledger"}, {"https://ledger/api"}, {"https://*.example"}} {
		_, err := httpfence.NewTransport(nil, origins...)
		wantErr(t, err, fencedstore.ErrInvalidArgument)
	}
}

type leaseAt struct {
	fencedstore.Lease
	store fencedstore.Claimer
}

func (leaseAt) Released() bool                  { return false }
func (l leaseAt) Stores() []fencedstore.Claimer { return []fencedstore.Claimer{l.store} }

func TestEnclosingLockIsRequiredWhereItClaimed(t *testing.T) {
	t.Parallel()
	seen := make(chan string, 1)
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		seen <- r.Header.Get("Fence")
		requiring(func(http.ResponseWriter, *http.Request) {}).ServeHTTP(w, r)
	})
	there, err := httpfence.NewClaimer(nil, url+"/claim", nil)
	wantErr(t, err, nil)
	for want, store := range map[string]fencedstore.Claimer{"1:h:o,5:h:r": there, "1:h:o;outer,5:h:r": memstore.New()} {
		outer := fencedstore.Tenure{Fence: fencedstore.Fence{Resource: "o", ID: 1, Holder: "h"}, Lease: leaseAt{store: store}}
		_, err := send(fencedstore.NewContext(fencedstore.WithTenures(t.Context(), outer), fence), newClient(t, url), http.MethodPost, url, nil)
		wantErr(t, err, nil)
		if got := <-seen; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func answering(t *testing.T, status int, header, value string) string {
	t.Helper()
	return serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(header, value)
		http.Error(w, "why", status)
	})
}

func TestResponsesThatBecomeErrors(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		method string
		status int
		header string
		want   error
	}{
		{"POST", 412, "reason=stale&resource=r&id=5&newest=6&later=1", fencedstore.ErrStale},
		{"POST", 412, "", nil}, // an ordinary 412, such as from If-Match
		{"POST", 412, "reason=stale&resource=other&id=5&newest=6", fencedstore.ErrUnknownOutcome},
		{"POST", 412, "reason=stale&resource=r&id=5&newest=4", fencedstore.ErrUnknownOutcome},
		{"POST", 412, "reason=later", fencedstore.ErrUnknownOutcome},
		{"POST", 428, "reason=no-fence", fencedstore.ErrNoFence},
		{"POST", 504, "", fencedstore.ErrUnknownOutcome},
		{"GET", 504, "", nil},
	} {
		url := answering(t, c.status, "Fence-Error", c.header)
		status, err := send(fenced(t), newClient(t, url), c.method, url, nil)
		if e, ok := errors.AsType[*httpfence.StatusError](err); ok && string(e.Body) == "why\n" {
			status = e.Code
		}
		if !errors.Is(err, c.want) || c.header == "" && status != c.status {
			t.Errorf("%v: got status %d and error %v, want error %v and, without a Fence-Error header, status %d", c, status, err, c.want, c.status)
		}
		if _, err := send(t.Context(), newClient(t, url), c.method, url, nil); (err != nil) != (c.status == 428) {
			t.Errorf("%v without a fence: got %v, want an error if and only if the status is 428", c, err)
		}
	}
}

func TestClaimBelievesOnlyAClaimEndpoint(t *testing.T) {
	t.Parallel()
	elsewhere := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("the claim followed a redirect") })
	for _, url := range []string{
		answering(t, 200, "Server", "catch-all"), answering(t, 200, "Fence-Claimed", "4"), answering(t, 307, "Location", elsewhere),
		answering(t, 412, "Fence-Error", "reason=stale&resource=r&id=5&newest=4611686018427387000"),
	} {
		c, err := httpfence.NewClaimer(nil, url, nil)
		wantErr(t, err, nil)
		if err := c.Claim(t.Context(), fence); err == nil || errors.Is(err, fencedstore.ErrStale) {
			t.Errorf("Claim = %v, want an error other than ErrStale", err)
		}
	}
}

func TestRefusedConnectionIsNoUnknownOutcome(t *testing.T) {
	t.Parallel()
	port, err := testenv.NewPort()
	wantErr(t, err, nil)
	defer port.Release()
	url := "http://" + port.Addr()
	if _, err := send(fenced(t), newClient(t, url), http.MethodPost, url, nil); err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want an error other than ErrUnknownOutcome", err)
	}
}

func TestRefusedReplayIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	var requests atomic.Int32
	url := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		switch requests.Add(1) {
		case 1:
			w.Header().Set("Fence-Ack", "5")
		case 2: // drop the reused connection, so that net/http resends a write that may be applied
			panic(http.ErrAbortHandler)
		case 3:
			httpfence.WriteError(w, &fencedstore.StaleError{Fence: fence, Newest: 6})
		}
	})
	client := newClient(t, url)
	_, err := send(fenced(t), client, http.MethodPatch, url, nil)
	wantErr(t, err, nil)
	_, err = send(fenced(t), client, http.MethodPatch, url, nil)
	wantErr(t, err, fencedstore.ErrUnknownOutcome)
	if errors.Is(err, fencedstore.ErrStale) || requests.Load() != 3 {
		t.Errorf("got %v after %d requests, want an error other than ErrStale after 3", err, requests.Load())
	}
}

func TestClientTimeoutIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/slow" {
			http.Redirect(w, r, "/slow", http.StatusTemporaryRedirect)
		} else if r.Header.Get("Fence") != "" {
			<-r.Context().Done()
		}
	})
	client, err := httpfence.NewClient(&http.Client{Transport: &http.Transport{}, Timeout: time.Second}, url)
	wantErr(t, err, nil)
	_, err = send(fenced(t), client, http.MethodPost, url, nil)
	wantErr(t, err, fencedstore.ErrUnknownOutcome)
	wantErr(t, err, context.DeadlineExceeded)
}
