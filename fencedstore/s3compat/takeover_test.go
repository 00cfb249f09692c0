package s3compat_test

import (
	"bytes"
	"context"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// The claim is farther away than the holder, and would lose every race.
func TestBusyHolderGivesWayToAClaim(t *testing.T) {
	t.Parallel()
	srv := newFake(t)
	older := open(t, distant(t, srv, 10*time.Millisecond), nil)
	newer, h := openHooked(t, distant(t, srv, 40*time.Millisecond), nil)
	claim(t, older, by(alice, 5))
	var commits, tries atomic.Int64
	h.put = func(*s3.PutObjectInput) func(error) error { tries.Add(1); return nil }
	stopped := make(chan error, 1)
	go func() {
		var err error
		for ; err == nil; commits.Add(1) {
			err = putting(t.Context(), older, by(alice, 5), "k")()
		}
		stopped <- err
	}()
	testenv.Eventually(t, within, "the holder to be busy", func() bool { return commits.Load() > 3 })
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	if err := newer.Claim(ctx, by(bob, 6)); err != nil || tries.Load() > 15 {
		t.Fatalf("got %v after %d tries", err, tries.Load())
	}
	wantErr(t, "older put", <-stopped, fencedstore.ErrStale)
}

func TestNoticeOfAClaimThatNeverComesStopsNobody(t *testing.T) {
	t.Parallel()
	s, p, srv := wired(t, nil)
	claim(t, s, by(alice, 5))
	_, err := srv.client().PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: &srv.bucket, Key: new("p/invoices/claim"), Body: bytes.NewReader(nil), Metadata: map[string]string{"fence-id": "99"},
	})
	wantErr(t, "notice", err, nil)
	p.take()
	var looks, puts, pauses int
	for end := time.Now().Add(3 * within); looks < 4 && time.Now().Before(end); puts++ {
		put(t, s, by(alice, 5), "k", nil)
		seen := p.take()
		if slices.ContainsFunc(seen, isNoticeLook) {
			looks++
		}
		if slices.ContainsFunc(seen, func(r *request) bool { return r.method == http.MethodGet }) {
			pauses++
		}
	}
	if looks != 4 || pauses != 1 || puts < 4*looks {
		t.Errorf("%d puts, %d looks, %d pauses, want one pause and a look for every 4 puts at most", puts, looks, pauses)
	}
}
