package commit_test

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
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

// The claim is farther away than the holder, and would lose every race.
func TestBusyHolderGivesWayToAClaim(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	older := s3test.Open(t, s3test.Distant(t, srv, 10*time.Millisecond), nil)
	newer, h := s3test.OpenHooked(t, s3test.Distant(t, srv, 40*time.Millisecond), nil)
	s3test.Claim(t, older, s3test.By(s3test.Alice, 5))
	var commits, tries atomic.Int64
	h.Put = func(*s3.PutObjectInput) func(error) error { tries.Add(1); return nil }
	stopped := make(chan error, 1)
	go func() {
		var err error
		for ; err == nil; commits.Add(1) {
			err = s3test.Putting(t.Context(), older, s3test.By(s3test.Alice, 5), "k")()
		}
		stopped <- err
	}()
	testenv.Eventually(t, s3test.Within, "the holder to be busy", func() bool { return commits.Load() > 3 })
	ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
	defer cancel()
	if err := newer.Claim(ctx, s3test.By(s3test.Bob, 6)); err != nil || tries.Load() > 15 {
		t.Fatalf("got %v after %d tries", err, tries.Load())
	}
	s3test.WantErr(t, "older put", <-stopped, fencedstore.ErrStale)
}

func TestNoticeOfAClaimThatNeverComesStopsNobody(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, nil)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	_, err := srv.Client().PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: &srv.Bucket, Key: new("p/invoices/claim"), Body: bytes.NewReader(nil), Metadata: map[string]string{"fence-id": "99"},
	})
	s3test.WantErr(t, "notice", err, nil)
	p.Take()
	var looks, puts, pauses int
	for end := time.Now().Add(3 * s3test.Within); looks < 4 && time.Now().Before(end); puts++ {
		s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", nil)
		seen := p.Take()
		if slices.ContainsFunc(seen, s3test.IsNoticeLook) {
			looks++
		}
		if slices.ContainsFunc(seen, func(r *s3test.Request) bool { return r.Method == http.MethodGet }) {
			pauses++
		}
	}
	if looks != 4 || pauses != 1 || puts < 4*looks {
		t.Errorf("%d puts, %d looks, %d pauses, want one pause and a look for every 4 puts at most", puts, looks, pauses)
	}
}
