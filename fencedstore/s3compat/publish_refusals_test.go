package s3compat_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

// failure is an error response to CompleteMultipartUpload. An empty code stands for a proxy's
// response, which has no XML body.
type failure struct {
	status        int
	code, message string
}

var (
	diskFull      = failure{http.StatusInsufficientStorage, "InsufficientStorage", "No space left on device."}
	accessDenied  = failure{http.StatusForbidden, "AccessDenied", "Access Denied."}
	internalError = failure{http.StatusInternalServerError, "InternalError", "Please try again."}
	inProgress    = failure{http.StatusInternalServerError, "InternalError", "This multipart completion is already in progress"}
	noReply       = failure{status: http.StatusGatewayTimeout}
)

func (f failure) in200() failure {
	f.status = http.StatusOK
	return f
}

func (f failure) send(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.WriteHeader(f.status)
	if f.code == "" {
		_, _ = io.WriteString(w, f.message)
		return
	}
	_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message></Error>", f.code, f.message)
}

// interceptor returns true if it has answered a request itself.
type interceptor func(w http.ResponseWriter, r *http.Request, next http.Handler) bool

// failing returns a Store whose CompleteMultipartUpload requests for s.key get the given failures,
// in order. The last failure repeats.
func (s *site) failing(handled interceptor, failures ...failure) *s3compat.Store {
	var sent atomic.Int64
	return s3test.Open(s.t, s3test.Front(s.t, s.srv, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		switch {
		case handled != nil && handled(w, r, next):
		case asksToComplete(r) && strings.HasSuffix(r.URL.Path, s.key):
			turn := min(int(sent.Add(1)), len(failures))
			failures[turn-1].send(w, r)
		default:
			next.ServeHTTP(w, r)
		}
	}), &s3compat.Options{Prefix: s.prefix, SettleTimeout: s3test.Briefly})
}

// wantLeftToTheNextClaim checks that the upload is still open, and that the next claim completes
// it.
func (s *site) wantLeftToTheNextClaim() {
	s.t.Helper()
	if n := len(s.uploads()); n != 1 {
		s.t.Fatalf("got %d open uploads, want the writer's", n)
	}
	s3test.WantErr(s.t, "a claim after the recovery", s.claimWithin(s.bob, s.newer, s3test.Within), nil)
	s.want("afterwards", "new")
	s.wantTidy("afterwards")
}

func TestWriterWithdrawsAnUploadThatTheStoreRefusesWithAServerError(t *testing.T) {
	t.Parallel()
	for name, refusal := range map[string]failure{
		"versitygw is full":       diskFull,
		"a 507 without a message": {http.StatusInsufficientStorage, "InsufficientCapacity", ""},
		"MinIO is full":           {http.StatusInsufficientStorage, "XMinioStorageFull", "Too little room."},
		"a full disk in a 200":    diskFull.in200(),
		"a quota in a 200":        {http.StatusOK, "QuotaExceeded", "Over the quota."},
		"a small part in a 200":   {http.StatusOK, "EntityTooSmall", "A part is too small."},
		"missing rights in a 200": accessDenied.in200(),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fakeSite(t)
			store := s.failing(nil, refusal)
			err := s.publish(store, s.older, "new")
			answer, ok := errors.AsType[smithy.APIError](err)
			if !ok || answer.ErrorCode() != refusal.code {
				t.Fatalf("got %v, want the store's %s", err, refusal.code)
			}
			wantOnly(t, "publish", err, answer)
			s.wantTidy("after the writer")
			s3test.WantErr(t, "claim", s.claimWithin(store, s.newer, s3test.Within), nil)
			s.want("afterwards", "old")
		})
	}
}

// Publish must retry on a full disk, because another upload may be using the space only briefly.
func TestPublishOutlastsADiskThatIsFullForAMoment(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	var completions atomic.Int64
	store := s.failing(func(w http.ResponseWriter, r *http.Request, next http.Handler) bool {
		hasRoom := asksToComplete(r) && strings.HasSuffix(r.URL.Path, s.key) && completions.Add(1) > 2
		if hasRoom {
			next.ServeHTTP(w, r)
		}
		return hasRoom
	}, diskFull)
	s3test.WantErr(t, "publish", s.publish(store, s.older, "new"), nil)
	s.want("afterwards", "new")
	s.wantTidy("afterwards")
}

func TestWriterLeavesAnUploadThatACompletionMayBeJoining(t *testing.T) {
	t.Parallel()
	for name, failures := range map[string][]failure{
		"Ceph joins a repeated request":    {inProgress},
		"it says so in a 200":              {inProgress.in200()},
		"it says so once, and then fails":  {inProgress, internalError},
		"it says so once, and is full":     {inProgress, diskFull},
		"it says so once, and then denies": {inProgress, accessDenied},
		"a reply was lost before a 507":    {noReply, diskFull},
		"a 507 without a body":             {{status: http.StatusInsufficientStorage}},
		"the 507 of a proxy":               {{status: http.StatusInsufficientStorage, message: "cannot buffer the request for a retry"}},
		"an unknown error in a 200":        {{http.StatusOK, "BackendTimeout", "No answer in time."}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fakeSite(t)
			wantOnly(t, "publish", s.publish(s.failing(nil, failures...), s.older, "new"), fencedstore.ErrUnknownOutcome)
			s.wantLeftToTheNextClaim()
		})
	}
}

// Claim tries to complete the old holder's upload, but the disk is full. Claim must not abort the
// upload, because the old holder may still be completing it.
func TestClaimLeavesAnUploadForWhichTheStoreHasNoRoom(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	s.leaveCommitted()
	wantOnly(t, "claim", s.claimWithin(s.failing(nil, diskFull), s.newer, s3test.Within), fencedstore.ErrUnknownOutcome)
	s.wantLeftToTheNextClaim()
}

// A CompleteMultipartUpload that got a 500 may still take effect, even if the retry is refused.
func TestRefusalAfterAnInternalErrorIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	store := s.failing(nil, internalError, diskFull)
	wantOnly(t, "publish", s.publish(store, s.older, "new"), fencedstore.ErrUnknownOutcome)
	if uploads, records := len(s.uploads()), s.records(); uploads != 0 || records != 1 {
		t.Fatalf("got %d uploads and %d records, want only a record that claims wait for", uploads, records)
	}
	s3compat.SetNow(store, fourMinutesLater)
	s3test.WantErr(t, "a claim after the time", s.claimWithin(store, s.newer, s3test.Within), nil)
	s.want("afterwards", "old")
}

// CompleteMultipartUpload fails, and the upload is no longer listed. The outcome is unknown,
// because a load balancer may have sent a duplicate that is still running.
func TestRefusalOfAnUploadThatIsNotListedIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	for _, refusal := range []failure{diskFull, accessDenied} {
		t.Run(refusal.code, func(t *testing.T) {
			t.Parallel()
			s := fakeSite(t)
			store := s.failing(func(w http.ResponseWriter, r *http.Request, next http.Handler) bool {
				// The S3 server versitygw hides an upload while completing it.
				if r.Method == http.MethodGet && r.URL.Query().Has("uploads") {
					_, _ = io.WriteString(w, "<ListMultipartUploadsResult><Bucket>tests</Bucket></ListMultipartUploadsResult>")
					return true
				}
				return s.refuseAbort(w, r, next)
			}, refusal)
			wantOnly(t, "publish", s.publish(store, s.older, "new"), fencedstore.ErrUnknownOutcome)
			s.wantLeftToTheNextClaim()
		})
	}
}

// CompleteMultipartUpload fails, and aborting the upload returns NoSuchUpload. The outcome is
// unknown, because a duplicate of the first request may still be running.
func TestRefusalIsAnUnknownOutcomeIfTheAbortFindsNoUpload(t *testing.T) {
	t.Parallel()
	for _, refusal := range []failure{diskFull, accessDenied} {
		t.Run(refusal.code, func(t *testing.T) {
			t.Parallel()
			s := fakeSite(t)
			store := s.failing(s.refuseAbort, refusal)
			wantOnly(t, "publish", s.publish(store, s.older, "new"), fencedstore.ErrUnknownOutcome)
			if n := s.records(); n != 1 {
				t.Errorf("got %d records, want one that claims wait for", n)
			}
		})
	}
}

func TestCancelledWriterLeavesItsRecordIfTheAbortFindsNoUpload(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	s.publishUntil(s.refuseAbort, 1, http.MethodHead, diskFull)
	s.wantWaiting(s.failing(s.refuseAbort, diskFull))
}

// refuseAbort answers an abort as versitygw does while it assembles the parts.
func (s *site) refuseAbort(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
	isAbort := asksToAbort(r) && strings.HasSuffix(r.URL.Path, s.key)
	if isAbort {
		s3test.Answer(w, http.StatusNotFound, "NoSuchUpload")
	}
	return isAbort
}

// publishUntil runs a Publish whose CompleteMultipartUpload always fails with f, and cancels it
// midway.
func (s *site) publishUntil(handled interceptor, completions int64, later string, f failure) {
	s.t.Helper()
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()
	var sent atomic.Int64
	store := s.failing(func(w http.ResponseWriter, r *http.Request, next http.Handler) bool {
		if handled != nil && handled(w, r, next) {
			return true
		}
		if asksToComplete(r) && strings.HasSuffix(r.URL.Path, s.key) {
			sent.Add(1)
		}
		// After enough failures, cancel at the next request with the chosen HTTP method.
		cancels := sent.Load() == completions && r.Method == later && ctx.Err() == nil
		if cancels {
			// net/http notices a client's disconnect only after the body has been read.
			_, _ = io.Copy(io.Discard, r.Body)
			cancel()
			<-r.Context().Done()
		}
		return cancels
	}, f)
	wantOnly(s.t, "publish", store.Publish(ctx, s.older, s.key, strings.NewReader("new"), nil), fencedstore.ErrUnknownOutcome)
}

func TestCancelledWriterLeavesNothingAfterRefusals(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		failure     failure
		completions int64
		during      string
	}{
		"after one refusal":   {accessDenied, 1, http.MethodHead},
		"after one 507":       {diskFull, 1, http.MethodHead},
		"between two of them": {diskFull, 2, http.MethodGet},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fakeSite(t)
			s.publishUntil(nil, c.completions, c.during, c.failure)
			s.wantTidy("after the writer")
			s3test.WantErr(t, "claim", s.claimWithin(s.failing(nil, c.failure), s.newer, s3test.Within), nil)
			s.want("afterwards", "old")
		})
	}
}

func TestCancelledWriterWithdrawsOnlyWhatNoCompletionCanBeJoining(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		failure     failure
		completions int64
		during      string
		withdraws   bool
	}{
		"after many internal errors":   {internalError, bucket.MaxTries, http.MethodGet, true},
		"after one internal error":     {internalError, 1, http.MethodHead, false},
		"after a few internal errors":  {internalError, 2, http.MethodGet, false},
		"before the answer to a retry": {diskFull, 2, http.MethodPost, false},
		"while Ceph joins the parts":   {inProgress, bucket.MaxTries, http.MethodHead, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fakeSite(t)
			s.publishUntil(nil, c.completions, c.during, c.failure)
			if !c.withdraws {
				s.wantLeftToTheNextClaim()
				return
			}
			store := s.failing(nil, c.failure)
			s.wantWaiting(store)
			s3compat.SetNow(store, fourMinutesLater)
			s3test.WantErr(t, "a claim after the time", s.claimWithin(store, s.newer, s3test.Within), nil)
			s.want("afterwards", "old")
			s.wantTidy("afterwards")
		})
	}
}

// The Store matches the text of Ceph's "already in progress" error, so check it on a real server.
func TestCephSaysThatACompletionIsInProgress(t *testing.T) {
	t.Parallel()
	server := testenv.NewS3(t)
	srv := s3test.Server{URL: server.DirectURL(), Bucket: server.Bucket, Access: server.AccessKey, Secret: server.SecretKey}
	// The easiest way to get that error is to complete an upload that does not exist.
	_, err := srv.Client().CompleteMultipartUpload(t.Context(), &s3.CompleteMultipartUploadInput{
		Bucket: &srv.Bucket, Key: new(s3test.FreshPrefix()), UploadId: new("2~gone"),
		MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{PartNumber: new(int32(1)), ETag: new(strings.Repeat("0", 32))}}},
	}, func(o *s3.Options) { o.RetryMaxAttempts = 1 })
	answer, ok := errors.AsType[smithy.APIError](err)
	if !ok {
		t.Fatalf("got %v, want an error of the store", err)
	}
	if answer.ErrorCode() == "NoSuchUpload" {
		t.Skipf("the server does not answer as Ceph does: %v", answer)
	}
	if answer.ErrorCode() != inProgress.code || answer.ErrorMessage() != inProgress.message {
		t.Errorf("got %v, want %s: %s", answer, inProgress.code, inProgress.message)
	}
}
