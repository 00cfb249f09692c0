package s3compat_test

import (
	"bytes"
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

// The new holder has four times the old holder's latency, so its claim would lose every race unless
// the old holder pauses.
func TestBusyHolderGivesWayToAClaim(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	older := s3test.Open(t, s3test.Distant(t, srv, 10*time.Millisecond), nil)
	newer, h := s3test.OpenHooked(t, s3test.Distant(t, srv, 40*time.Millisecond), nil)
	s3test.Claim(t, older, s3test.By(s3test.Alice, 5))
	var tries atomic.Int64
	h.Put = func(*s3.PutObjectInput) func(error) error { tries.Add(1); return nil }
	_, stopped := keepBusy(t.Context(), t, older)
	ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
	defer cancel()
	if err := newer.Claim(ctx, s3test.By(s3test.Bob, 6)); err != nil || tries.Load() > 15 {
		t.Fatalf("Claim = %v after %d tries, want nil after at most 15", err, tries.Load())
	}
	s3test.WantErr(t, "older put", <-stopped, fencedstore.ErrStale)
}

// lookCounter counts a Store's reads, and its polls for a waiting claim. A proxy would be
// unreliable here: a canceled read may reach it late.
type lookCounter struct {
	*s3.Client
	looks, reads atomic.Int64
}

func (c *lookCounter) HeadObject(ctx context.Context, in *s3.HeadObjectInput, opts ...func(*s3.Options)) (*s3.HeadObjectOutput, error) {
	// Each poll sends two HEADs. Count only the one for the "claim" object.
	if strings.HasSuffix(*in.Key, "/claim") {
		c.looks.Add(1)
	}
	return c.Client.HeadObject(ctx, in, opts...)
}

func (c *lookCounter) GetObject(ctx context.Context, in *s3.GetObjectInput, opts ...func(*s3.Options)) (*s3.GetObjectOutput, error) {
	c.reads.Add(1)
	return c.Client.GetObject(ctx, in, opts...)
}

func TestNoticeOfAClaimThatNeverComesStopsNobody(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	client := &lookCounter{Client: srv.Client()}
	s, err := s3compat.Open(t.Context(), client, srv.Bucket, &s3compat.Options{Prefix: "p"})
	if err != nil {
		t.Fatal(err)
	}
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	_, err = client.PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: &srv.Bucket, Key: new("p/invoices/claim"), Body: bytes.NewReader(nil), Metadata: map[string]string{"fence-id": "99"},
	})
	s3test.WantErr(t, "notice", err, nil)
	client.reads.Store(0)
	var looks, puts, pauses int64
	for end := time.Now().Add(3 * s3test.Within); looks < 4 && time.Now().Before(end); puts++ {
		s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", nil)
		looks = client.looks.Load()
		if client.reads.Swap(0) > 0 {
			pauses++
		}
	}
	if looks < 4 || pauses != 1 || puts < 4*looks {
		t.Errorf("%d puts, %d looks, %d pauses, want one pause and a look for every 4 puts at most", puts, looks, pauses)
	}
}

// keepBusy calls Put in a background loop until it fails. It returns a commit counter, and a
// channel for the final error.
func keepBusy(ctx context.Context, t *testing.T, s *s3compat.Store) (*atomic.Int64, <-chan error) {
	t.Helper()
	commits, stopped := new(atomic.Int64), make(chan error, 1)
	go func() {
		var err error
		for ; err == nil; commits.Add(1) {
			err = s3test.Putting(ctx, s, s3test.By(s3test.Alice, 5), "k")()
		}
		stopped <- err
	}()
	testenv.Eventually(t, s3test.Within, "the holder to be busy", func() bool { return commits.Load() > 3 })
	return commits, stopped
}

func TestBusyWriterGivesWayToOneOfItsOwnTenure(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	srv, f := s3test.NewFake(t), s3test.By(s3test.Alice, 5)
	busy := s3test.Open(t, s3test.Distant(t, srv, 10*time.Millisecond), nil)
	far, h := s3test.OpenHooked(t, s3test.Distant(t, srv, 40*time.Millisecond), nil)
	s3test.Claim(t, busy, f)
	ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
	defer cancel()
	commits, stopped := keepBusy(ctx, t, busy)
	var tries atomic.Int64
	h.Put = func(*s3.PutObjectInput) func(error) error { tries.Add(1); return nil }
	for name, call := range map[string]func() error{"put": s3test.Putting(ctx, far, f, "far"), "claim": func() error { return far.Claim(ctx, f) }} {
		if err := call(); err != nil || tries.Swap(0) > 15 {
			t.Fatalf("%s: got %v, want nil after at most 15 tries", name, err)
		}
		then := commits.Load()
		testenv.Eventually(t, s3test.Within, "the busy writer to go on", func() bool { return commits.Load() > then+3 })
	}
	s3test.WantErr(t, "newer claim", far.Claim(ctx, s3test.By(s3test.Bob, 6)), nil)
	s3test.WantErr(t, "busy put", <-stopped, fencedstore.ErrStale)
}

func TestClaimDoesNotWaitForAWriteOfItsStore(t *testing.T) {
	t.Parallel()
	s, p, _ := s3test.Wired(t, &s3compat.Options{AttemptTimeout: time.Minute})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	ctx, cancel := context.WithTimeout(t.Context(), s3test.Within/4)
	defer cancel()
	claimed := make(chan error, 1)
	p.Next(s3test.Conditional, s3test.Hold)
	p.After(func() { claimed <- s.Claim(ctx, s3test.By(s3test.Bob, 6)) })
	s3test.WantErr(t, "put in flight", s3test.Putting(t.Context(), s, s3test.By(s3test.Alice, 5), "k")(), fencedstore.ErrStale)
	s3test.WantErr(t, "claim", <-claimed, nil)
	p.Take()
	s3test.Put(t, s, s3test.By(s3test.Bob, 6), "k", nil)
	if seen := p.Take(); len(seen) != 1 {
		t.Errorf("%d requests, want the Store to remember its claim", len(seen))
	}
}

// Claim asks busy writers to pause by creating the "claim" object. Here the server denies that
// request. Writers that use the same Store must pause anyway.
func TestBusyHolderGivesWayToAClaimOfItsStore(t *testing.T) {
	t.Parallel()
	s := s3test.Open(t, s3test.Front(t, s3test.NewFake(t), func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/claim") {
			s3test.Answer(w, http.StatusForbidden, "AccessDenied")
			return
		}
		next.ServeHTTP(w, r)
		if r.Method == http.MethodGet {
			<-time.After(50 * time.Millisecond) // as on Ceph, reads are much slower than writes
		}
	}), nil)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
	defer cancel()
	_, stopped := keepBusy(ctx, t, s)
	s3test.WantErr(t, "claim", s.Claim(ctx, s3test.By(s3test.Bob, 6)), nil)
	s3test.WantErr(t, "busy put", <-stopped, fencedstore.ErrStale)
}
