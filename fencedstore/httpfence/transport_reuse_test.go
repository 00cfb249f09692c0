package httpfence_test

import (
	"net/http"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/remote"
	"github.com/fenced-go/fenced/internal/testenv"
)

type requestKeeper struct{ last *http.Request }

func (k *requestKeeper) RoundTrip(req *http.Request) (*http.Response, error) {
	k.last = req
	return &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{"Fence-Claimed": {"1"}, "Fence-Ack": {"1"}}, Body: http.NoBody}, nil
}

func TestCallerMayReuseOriginsAndTheClaimURL(t *testing.T) {
	t.Parallel()
	const origin = "http://service.test"
	var buf testenv.Buffer
	var base requestKeeper
	client, err := httpfence.NewClient(&http.Client{Transport: &base}, buf.Lend(origin))
	if err != nil {
		t.Fatal(err)
	}
	claimer, err := httpfence.NewClaimer(client, buf.Lend(origin+"/claim"), nil)
	if err != nil {
		t.Fatal(err)
	}
	buf.Overwrite()

	f := fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}
	if err := claimer.Claim(t.Context(), f); err != nil {
		t.Fatal(err)
	}
	if got := base.last.URL.String(); got != origin+"/claim" {
		t.Errorf("got a claim at %s, want it at %s/claim", got, origin)
	}
	req, err := http.NewRequestWithContext(fencedstore.NewContext(t.Context(), f), http.MethodPut, origin, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	if got := base.last.Header.Get(remote.FenceHeader); got != f.String() {
		t.Errorf("got the header %q, want that of %v", got, f)
	}
}

func TestInvalidOriginIsRefusedWithoutACopy(t *testing.T) {
	origin := "mailto:" + testenv.Oversized()
	testenv.WantRefusalWithoutCopy(t, "NewClient", fencedstore.ErrInvalidArgument, func() error {
		_, err := httpfence.NewClient(&http.Client{}, origin)
		return err
	})
}
