package s3compat_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

// rejecting returns a Store with a short SettleTimeout. Its requests for s.key fail with the status
// and code from reject, unless that status is 0.
func (s *site) rejecting(reject func(r *http.Request) (status int, code string)) *s3compat.Store {
	return s3test.Open(s.t, s3test.Rejecting(s.t, s.srv, func(r *http.Request) (int, string) {
		if !strings.HasSuffix(r.URL.Path, s.key) {
			return 0, ""
		}
		return reject(r)
	}), &s3compat.Options{Prefix: s.prefix, SettleTimeout: s3test.Briefly})
}

func asksToComplete(r *http.Request) bool {
	return r.Method == http.MethodPost && r.URL.Query().Has("uploadId")
}

// versitygw 1.8 answers 500 to every CompleteMultipartUpload if the key is a directory. The next
// claim must still succeed eventually.
func TestCompletionThatAlwaysFailsBlocksNoClaimForGood(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		store := s.rejecting(func(r *http.Request) (int, string) {
			if asksToComplete(r) {
				return http.StatusInternalServerError, "InternalError"
			}
			return 0, ""
		})
		ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
		defer cancel()
		wantOnly(t, "publish", store.Publish(ctx, s.older, s.key, strings.NewReader("new"), nil), fencedstore.ErrUnknownOutcome)
		if ctx.Err() != nil {
			t.Error("Publish has waited for as long as claims do")
		}
		s3compat.SetNow(store, fourMinutesLater)
		s3test.WantErr(t, "a claim after the time", s.claimWithin(store, s.newer, s3test.Within), nil)
		s.want("afterwards", "old")
		s.wantTidy("afterwards")
	})
}

// The S3 server versitygw 1.8 fails If-None-Match for a key with a delete marker. Publish must then
// retry without that header.
func TestPublishCreatesAKeyThatHasADeleteMarker(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	s3test.Remove(t, s.srv, s.key)
	store := s.rejecting(func(r *http.Request) (int, string) {
		if asksToComplete(r) && r.Header.Get("If-None-Match") != "" {
			return http.StatusPreconditionFailed, "PreconditionFailed"
		}
		return 0, ""
	})
	s3test.WantErr(t, "publish", s.publish(store, s.older, "new"), nil)
	s.want("afterwards", "new")
	s.wantTidy("afterwards")
}

func TestBare404OfAProxyDoesNotEndTheWaitForACompletion(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	s.leaveCommitted()
	s.wantWaiting(s.rejecting(func(r *http.Request) (int, string) {
		switch {
		case asksToComplete(r):
			return http.StatusNotFound, "NoSuchUpload"
		case r.Method == http.MethodHead:
			return http.StatusNotFound, ""
		}
		return 0, ""
	}))
}

func TestMorePublishesThanFitTheRegisterWaitTheirTurn(t *testing.T) {
	t.Parallel()
	const calls = 300 // each call takes about 2 KiB of the register while it runs
	s := fakeSite(t)
	s3test.Claim(t, s.bob, s.newer)
	folder := strings.Repeat("folder/", 140)
	var failed atomic.Int64
	var wg sync.WaitGroup
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	for i := range calls {
		wg.Go(func() {
			if err := s.bob.Publish(ctx, s.newer, fmt.Sprint(folder, i), strings.NewReader("v"), nil); err != nil && failed.Add(1) == 1 {
				t.Errorf("the first failure: %.200s", strings.ReplaceAll(err.Error(), folder, ""))
			}
		})
	}
	wg.Wait()
	if n := len(s3test.Objects(t, s.srv, folder)); n != calls {
		t.Errorf("got %d objects, want %d", n, calls)
	}
}

func TestStuckProbeStopsNoOtherPublish(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	const calls = 20
	s, p, _ := s3test.Wired(t, &s3compat.Options{AttemptTimeout: time.Hour})
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	isProbe := func(r *s3test.Request) bool { return strings.Contains(r.Path, "~probe") }
	finish := stallNext(t, p, isProbe, func() error { return s.Publish(t.Context(), f, "stuck", strings.NewReader("v"), nil) })

	ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
	defer cancel()
	var wg sync.WaitGroup
	for i := range calls {
		wg.Go(func() {
			s3test.WantErr(t, "a later publish", s.Publish(ctx, f, fmt.Sprint(i), strings.NewReader("v"), nil), nil)
		})
	}
	wg.Wait()
	s3test.WantErr(t, "the stuck publish", finish(), nil)
	scratchKeys := map[string]bool{}
	for _, r := range p.Take() {
		if isProbe(r) {
			scratchKeys[r.Path] = true
		}
	}
	if len(scratchKeys) > calls/2 {
		t.Errorf("%d calls ran %d probes, want them to share probes", calls, len(scratchKeys))
	}
}

// The program may exit as soon as Publish returns.
func TestCanceledProbeCleansUpBeforePublishReturns(t *testing.T) {
	t.Parallel()
	s, p, _ := s3test.Wired(t, nil)
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	p.Next(func(r *s3test.Request) bool { return r.Method == http.MethodPut && strings.Contains(r.Path, "~probe") }, s3test.Stall)
	p.After(cancel)

	s3test.WantErr(t, "publish", s.Publish(ctx, f, "k", strings.NewReader("v"), nil), context.Canceled)
	if !slices.ContainsFunc(p.Take(), func(r *s3test.Request) bool { return r.Method == http.MethodDelete }) {
		t.Error("the probe has not removed its upload")
	}
}
