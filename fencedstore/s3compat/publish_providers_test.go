package s3compat_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

func asksToAbort(r *http.Request) bool {
	return r.Method == http.MethodDelete && r.URL.Query().Has("uploadId")
}

// Ceph answers 500 to a retried CompleteMultipartUpload while the first request is still assembling
// the parts. Aborting the upload then would destroy the object.
func TestSlowCompletionIsNeverAborted(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for code, status := range map[string]int{"InternalError": 500, "SlowDown": 503, "AccessDenied": 403} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			s := fakeSite(t)
			var joining atomic.Bool
			store := s.rejecting(func(r *http.Request) (int, string) {
				switch {
				case asksToAbort(r):
					t.Error("the upload was aborted")
				case asksToComplete(r) && joining.Swap(true):
					return status, code
				case asksToComplete(r):
					return http.StatusGatewayTimeout, ""
				}
				return 0, ""
			})
			wantOnly(t, "publish", s.publish(store, s.older, "new"), fencedstore.ErrUnknownOutcome)
			wantOnly(t, "a claim meanwhile", s.claimWithin(store, s.newer, s3test.Within), fencedstore.ErrUnknownOutcome)
			s3test.WantErr(t, "a claim after the recovery", s.claimWithin(s.bob, s.newer, s3test.Within), nil)
			s.want("afterwards", "new")
			s.wantTidy("afterwards")
		})
	}
}

func TestSuccessorCompletesNoUploadThatItsWriterIsAborting(t *testing.T) {
	t.Parallel()
	for code, status := range map[string]int{"InternalError": 500, "AccessDenied": 403} {
		s := fakeSite(t)
		var claimed atomic.Bool
		store := s.rejecting(func(r *http.Request) (int, string) {
			if asksToAbort(r) {
				s.wantWaiting(s.bob)
				s3compat.SetNow(s.bob, fourMinutesLater)
				s3test.WantErr(t, code, s.claimWithin(s.bob, s.newer, s3test.Within), nil)
				claimed.Store(true)
			}
			if asksToComplete(r) {
				return status, code
			}
			return 0, ""
		})
		if err := s.publish(store, s.older, "new"); err == nil || !claimed.Load() {
			t.Errorf("%s: got %v, want an error and an abort", code, err)
		}
		s.want(code, "old")
		s.wantTidy(code)
	}
}

// A CompleteMultipartUpload that got a 500 may still take effect, and overwrite a successor's
// object. So claims must fail until the upload is aborted.
func TestClaimFailsUntilAWithdrawnUploadIsAborted(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	store := s.rejecting(func(r *http.Request) (int, string) {
		if asksToComplete(r) || asksToAbort(r) {
			return http.StatusInternalServerError, "InternalError"
		}
		return 0, ""
	})
	wantOnly(t, "publish", s.publish(store, s.older, "new"), fencedstore.ErrUnknownOutcome)
	s3compat.SetNow(store, fourMinutesLater)
	wantOnly(t, "a claim that cannot abort", s.claimWithin(store, s.newer, s3test.Within), fencedstore.ErrUnknownOutcome)
	s.wantWaiting(s.bob)
	if n := len(s.uploads()); n != 0 {
		t.Errorf("%d uploads are open", n)
	}
}

// versitygw 1.8 answers 500 to every CompleteMultipartUpload if the key is a directory. A Publish
// that is canceled during these retries must not block claims forever.
func TestWriterThatIsCancelledWhileTheStoreFailsBlocksNoClaimForGood(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var completions atomic.Int64
	store := s3test.Open(t, s3test.Rejecting(t, s.srv, func(r *http.Request) (int, string) {
		if asksToComplete(r) && strings.HasSuffix(r.URL.Path, s.key) {
			completions.Add(1)
			return http.StatusInternalServerError, "InternalError"
		}
		if completions.Load() == bucket.MaxTries && ctx.Err() == nil {
			cancel()
			<-r.Context().Done() // the grace ends here, and not during another completion
		}
		return 0, ""
	}), &s3compat.Options{Prefix: s.prefix})
	wantOnly(t, "publish", store.Publish(ctx, s.older, s.key, strings.NewReader("new"), nil), fencedstore.ErrUnknownOutcome)
	s.wantWaiting(store)
	s3compat.SetNow(store, fourMinutesLater)
	s3test.WantErr(t, "a claim after the time", s.claimWithin(store, s.newer, s3test.Within), nil)
	s.want("afterwards", "old")
	s.wantTidy("afterwards")
}

func TestRefusedWriterSeesThatAnotherProcessHasCompletedItsUpload(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	var completion atomic.Pointer[http.Request]
	store := s3test.Open(t, s3test.Front(t, s.srv, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		switch {
		case !strings.HasSuffix(r.URL.Path, s.key):
		case asksToComplete(r):
			body, _ := io.ReadAll(r.Body)
			copied := r.Clone(t.Context())
			copied.Body = io.NopCloser(bytes.NewReader(body))
			completion.Store(copied)
			s3test.Answer(w, http.StatusForbidden, "AccessDenied")
			return
		case asksToAbort(r):
			next.ServeHTTP(httptest.NewRecorder(), completion.Load())
		}
		next.ServeHTTP(w, r)
	}), &s3compat.Options{Prefix: s.prefix})
	s3test.WantErr(t, "publish", s.publish(store, s.older, "new"), nil)
	s.want("afterwards", "new")
}

func TestClaimNamesTheCommandThatAbortsADeadWritersUpload(t *testing.T) {
	t.Parallel()
	for _, dropsConnection := range []bool{false, true} {
		s := fakeSite(t)
		s.key += "'s copy"
		s.leaveCommitted()
		store := s.rejecting(func(r *http.Request) (int, string) {
			if !asksToComplete(r) {
				return 0, ""
			}
			if dropsConnection {
				hangUp(r)
			}
			return http.StatusInternalServerError, "InternalError"
		})
		want := fmt.Sprintf(`aws s3api abort-multipart-upload --bucket='tests' --key='%s' --upload-id='%s'`,
			strings.ReplaceAll(s.key, "'", `'\''`), *s.uploads()[0].UploadId)
		err := s.claimWithin(store, s.newer, s3test.Within)
		wantOnly(t, "claim", err, fencedstore.ErrUnknownOutcome)
		if !strings.HasSuffix(fmt.Sprint(err), want) {
			t.Errorf("got %v, want it to end with %s", err, want)
		}
	}
}

// If a key is written after an upload began, AWS answers 409 to every conditional completion of
// that upload. Retrying cannot help, so Publish must abort it.
func TestUploadThatAlwaysConflictsIsAborted(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	store := s.rejecting(func(r *http.Request) (int, string) {
		if asksToComplete(r) && len(s.uploads()) > 0 {
			return http.StatusConflict, "ConditionalRequestConflict"
		}
		return 0, ""
	})
	wantOnly(t, "publish", s.publish(store, s.older, "new"), s3compat.ErrContended)
	s.wantTidy("after the writer")
	s.reset()
	s.leaveCommitted()
	s.wantWaiting(store)
	s3compat.SetNow(store, fourMinutesLater)
	s3test.WantErr(t, "a claim after the time", s.claimWithin(store, s.newer, s3test.Within), nil)
	s.want("afterwards", "old")
	s.wantTidy("after the claim")
}

// Cloudflare may decompress an object, and then sends a weak ETag and no Content-Length. Publish
// and Claim must still recognize the object.
func TestPublishBehindAProxyThatDecompresses(t *testing.T) {
	t.Parallel()
	one, two := s3test.NewGateways(t)
	s := newSite(t, one, two)
	store := s3test.Open(t, s3test.Front(t, s.srv, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method != http.MethodHead || !strings.HasSuffix(r.URL.Path, s.key) {
			next.ServeHTTP(w, r)
			return
		}
		answer := httptest.NewRecorder()
		next.ServeHTTP(answer, r)
		maps.Copy(w.Header(), answer.Header())
		w.Header().Del("Content-Length")
		w.Header().Set("ETag", "W/"+w.Header().Get("ETag"))
		w.WriteHeader(answer.Code)
	}), &s3compat.Options{Prefix: s.prefix})
	ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
	defer cancel()
	s3test.WantErr(t, "publish", store.Publish(ctx, s.older, s.key, strings.NewReader("zipped"), &s3compat.PublishOptions{ContentEncoding: "gzip"}), nil)
	s.reset()
	s.leaveCommitted()
	s3test.WantErr(t, "claim", store.Claim(ctx, s.newer), nil)
	s.want("afterwards", "new")
	s.wantTidy("afterwards")
}

// withChangingUploadIDs returns a copy of s whose server gives an upload a new ID in each listing,
// as Cloudflare R2 reportedly does. All of these IDs are valid.
func (s *site) withChangingUploadIDs() *site {
	var listings atomic.Int64
	other := *s
	other.srv = s3test.Front(s.t, s.srv, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		query := r.URL.Query()
		if id, _, isAlias := strings.Cut(query.Get("uploadId"), "~"); isAlias {
			query.Set("uploadId", id)
			r.URL.RawQuery = query.Encode()
			r.RequestURI = r.URL.RequestURI()
		}
		if r.Method != http.MethodGet || !query.Has("uploads") {
			next.ServeHTTP(w, r)
			return
		}
		listing := httptest.NewRecorder()
		next.ServeHTTP(listing, r)
		suffix := fmt.Sprintf("~%d</UploadId>", listings.Add(1))
		w.WriteHeader(listing.Code)
		_, _ = io.WriteString(w, strings.ReplaceAll(listing.Body.String(), "</UploadId>", suffix))
	})
	return &other
}

func TestChangingUploadIDsDoNotAbortTheOwnUpload(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	var failed atomic.Bool
	store := s.withChangingUploadIDs().rejecting(func(r *http.Request) (int, string) {
		if r.URL.Query().Has("uploads") && !failed.Swap(true) {
			return http.StatusInternalServerError, "InternalError"
		}
		return 0, ""
	})
	s3test.WantErr(t, "publish", s.publish(store, s.older, "new"), nil)
	s.want("afterwards", "new")
	s.wantTidy("afterwards")
}

// The server lists an open upload under a new ID each time. Claim must still find that upload, or
// the old holder could complete it later.
func TestChangingUploadIDsDoNotHideAnOpenUpload(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	s.leaveCommitted()
	var completions atomic.Int64
	store := s.withChangingUploadIDs().rejecting(func(r *http.Request) (int, string) {
		if asksToComplete(r) && completions.Add(1) <= 3 {
			return http.StatusInternalServerError, "InternalError"
		}
		return 0, ""
	})
	// Each attempt advances the clock by four minutes. That ends Claim's wait if it wrongly
	// believes that the upload is gone.
	s3compat.SetNow(store, func() time.Time {
		return time.Now().Add(time.Duration(completions.Load()) * 4 * time.Minute)
	})
	testenv.Eventually(t, s3test.Within, "a claim succeeds", func() bool {
		return s.claimWithin(store, s.newer, s3test.Within) == nil
	})
	s.wantTidy("after the claim")
}

func TestChangingUploadIDsStillLetAClaimSweep(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	if err := s.crashInWrite(commitStep, s3test.Late); err == nil || len(s.uploads()) != 1 {
		t.Fatalf("got %v and %d uploads, want a crash that leaves one", err, len(s.uploads()))
	}
	store := s3test.Open(t, s.withChangingUploadIDs().srv, &s3compat.Options{Prefix: s.prefix})
	s3test.Claim(t, store, s.newer)
	s.wantTidy("after the claim")
}
