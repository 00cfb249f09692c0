package s3compat_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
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

// These are indexes into writeSteps.
const (
	createStep   = 2
	commitStep   = 4
	completeStep = 5
)

// failAt injects fault into Alice's request number step, counted from 0. All her later requests get
// the fault in the parameter rest.
func (s *site) failAt(step int, fault, rest s3test.Fault) {
	n := -1
	s.proxy.Set(func(r *s3test.Request) s3test.Fault {
		if stepOf(r) == "" {
			return s3test.Pass
		}
		n++
		switch {
		case n < step:
			return s3test.Pass
		case n == step:
			return fault
		}
		return rest
	})
}

// crashAt runs call(), and simulates a crash of Alice at request number step. All her later
// requests are denied.
func (s *site) crashAt(step int, last s3test.Fault, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), s3test.Within)
	defer cancel()
	s.failAt(step, last, s3test.SayDenied)
	defer s.proxy.Set(nil)
	return call(ctx)
}

func (s *site) crashInWrite(step int, last s3test.Fault) error {
	return s.crashAt(step, last, func(ctx context.Context) error {
		return s.alice.Publish(ctx, s.older, s.key, strings.NewReader("new"), nil)
	})
}

// leaveCommitted crashes a Publish that has passed the fence check, but has not yet completed its
// upload. The proxy holds the CompleteMultipartUpload request until Deliver is called.
func (s *site) leaveCommitted() {
	s.t.Helper()
	wantOnly(s.t, "the write that crashes", s.crashInWrite(completeStep, s3test.Late), fencedstore.ErrUnknownOutcome)
}

func (s *site) claimWithin(store *s3compat.Store, f fencedstore.Fence, d time.Duration) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), d)
	defer cancel()
	return store.Claim(ctx, f)
}

// A Publish crashes at each step in turn. The next claim must finish it if it got through
// commitStep, and discard it otherwise.
func TestClaimFinishesAPublishThatCrashedAtAnyStep(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		for step, name := range writeSteps {
			for _, arrives := range []string{"at once", "after the claim", "after the write"} {
				what := fmt.Sprintf("step %d (%s) arrives %s", step, name, arrives)
				s.reset()
				last, committed := s3test.Late, step > commitStep
				if arrives == "at once" {
					last, committed = s3test.DoReset, step >= commitStep
				}
				err := s.crashInWrite(step, last)
				if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) != (step >= commitStep) {
					t.Errorf("%s: got %v, want an error that is an unknown outcome from the commit on", what, err)
				}
				s3test.WantErr(t, what, s.claimWithin(s.bob, s.newer, s3test.Within), nil)
				s.wantTidy(what)
				want := map[bool]string{false: "old", true: "new"}[committed]
				s.want(what, want)
				if arrives == "after the write" {
					want = "old"
					s3test.WantErr(t, what, s.publish(s.bob, s.newer, want), nil)
				}
				// A late request from the crashed Publish must change nothing.
				s.proxy.Deliver()
				s.want(what+", and has arrived", want)
			}
		}
	})
}

func TestClaimThatCrashesAtAnyStepIsFinishedByTheNext(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		for step, name := range []string{"GET", "commit", "HEAD", "complete", "HEAD", "commit"} {
			for _, last := range []s3test.Fault{s3test.Late, s3test.DoReset} {
				what := fmt.Sprintf("step %d (%s), fault %d", step, name, last)
				s.reset()
				s.leaveCommitted()
				err := s.crashAt(step, last, func(ctx context.Context) error { return s.alice.Claim(ctx, s.newer) })
				if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) != (step > 0) {
					t.Errorf("%s: got %v, want an error that is an unknown outcome after the read", what, err)
				}
				s.newer.ID++
				s3test.WantErr(t, what, s.claimWithin(s.bob, s.newer, s3test.Within), nil)
				s.want(what, "new")
				s3test.WantErr(t, what, s.publish(s.bob, s.newer, "old"), nil)
				s.proxy.Deliver()
				s.want(what, "old")
				s.wantTidy(what)
			}
		}
	})
}

func TestPublishSurvivesALostRequestOrReplyAtAnyStep(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		for step, name := range writeSteps {
			for _, fault := range []s3test.Fault{s3test.DoReset, s3test.Do500, s3test.Say500, s3test.Say429, s3test.Late} {
				what := fmt.Sprintf("step %d (%s), fault %d", step, name, fault)
				s.reset()
				s.failAt(step, fault, s3test.Pass)
				s3test.WantErr(t, what, s.publish(s.alice, s.older, "new"), nil)
				s.want(what, "new")
				s.wantTidy(what)
				if fault == s3test.Late {
					s3test.WantErr(t, what, s.publish(s.alice, s.older, "old"), nil)
					s.proxy.Deliver()
					s.want(what+" has arrived", "old")
				}
			}
		}
	})
}

func TestHolderThatIsPausedAtAnyStepChangesNothingAfterTheTakeover(t *testing.T) {
	t.Parallel()
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		for step, name := range writeSteps {
			what := fmt.Sprintf("step %d (%s)", step, name)
			s.reset()
			s.failAt(step, s3test.Hold, s3test.Pass)
			s.proxy.After(func() {
				s3test.WantErr(t, what, errors.Join(s.bob.Claim(t.Context(), s.newer), s.publish(s.bob, s.newer, "old")), nil)
			})
			want := fencedstore.ErrStale
			if step > commitStep {
				want = fencedstore.ErrUnknownOutcome
			}
			wantOnly(t, what, s.publish(s.alice, s.older, "new"), want)
			s.want(what, "old")
			s.wantTidy(what)
		}
	})
}

func TestStaleHolderCannotPublishAKeyThatItsSuccessorNeverSaw(t *testing.T) {
	t.Parallel()
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		s3test.Remove(t, s.srv, s.key)
		s.failAt(commitStep, s3test.Hold, s3test.Pass)
		s.proxy.After(func() { s3test.WantErr(t, "claim", s.bob.Claim(t.Context(), s.newer), nil) })
		wantOnly(t, "during the takeover", s.publish(s.alice, s.older, "new"), fencedstore.ErrStale)
		wantOnly(t, "after it", s.publish(s.alice, s.older, "new"), fencedstore.ErrStale)
		if keys := s3test.Objects(t, s.srv, s.key); len(keys) > 0 {
			t.Errorf("the bucket has %q", keys)
		}
		s.wantTidy("afterwards")
	})
}

func TestSuccessorInTheSameProcessDoesNotWaitForAnOlderUpload(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	takeOver := func() error {
		return errors.Join(s.alice.Claim(t.Context(), s.newer), s.publish(s.alice, s.newer, "newer"))
	}
	wantOnly(t, "the older write", s.alice.Publish(t.Context(), s.older, s.key, stalling(takeOver), nil), fencedstore.ErrStale)
	s.want("afterwards", "newer")
}

func TestLateCompletionRacesTheSuccessor(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		for range 20 {
			s.reset()
			s.leaveCommitted()
			delivered := make(chan int)
			go func() { delivered <- s.proxy.Deliver() }()
			s3test.WantErr(t, "claim", s.claimWithin(s.bob, s.newer, s3test.Within), nil)
			s.want("after the claim", "new")
			s3test.WantErr(t, "publish", s.publish(s.bob, s.newer, "old"), nil)
			<-delivered
			s.want("after the write", "old")
		}
	})
}

func TestPublishAfterAnUnknownOutcomeComesLast(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		for step := createStep; step < len(writeSteps); step++ {
			for _, last := range []s3test.Fault{s3test.Late, s3test.DoReset} {
				what := fmt.Sprintf("step %d, fault %d", step, last)
				s.reset()
				_ = s.crashInWrite(step, last)
				s3test.WantErr(t, what, s.publish(s.alice, s.older, "again"), nil)
				s.wantTidy(what)
				s.proxy.Deliver()
				s.want(what, "again")
			}
		}
	})
}

// A claim stalls before it lists the uploads to abort. Meanwhile a newer holder claims and starts
// an upload, which the stale claim must leave alone.
func TestStaleClaimAbortsNoUploadOfItsSuccessor(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	_ = s.crashInWrite(commitStep, s3test.SayDenied)
	third := s.newer
	third.ID++
	uploading, resume, result := make(chan struct{}), make(chan struct{}), make(chan error)
	s.proxy.Next(func(r *s3test.Request) bool { return strings.Contains(r.Query, "uploads") }, s3test.Hold)
	s.proxy.After(func() {
		s3test.WantErr(t, "the third claim", s.bob.Claim(t.Context(), third), nil)
		go func() {
			ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
			defer cancel()
			result <- s.bob.Publish(ctx, third, s.key, stalling(func() error { close(uploading); <-resume; return nil }), nil)
		}()
		<-uploading
	})
	wantOnly(t, "the second claim", s.alice.Claim(t.Context(), s.newer), fencedstore.ErrStale)
	if n := len(s.uploads()); n != 1 {
		t.Errorf("got %d uploads, want that of the third holder", n)
	}
	close(resume)
	s3test.WantErr(t, "the third holder's write", <-result, nil)
}

// wantWaiting checks that Claim blocks on an unfinished upload, both now and two minutes later.
func (s *site) wantWaiting(store *s3compat.Store) {
	s.t.Helper()
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- store.Claim(ctx, s.newer) }()
	testenv.Eventually(s.t, s3test.Within, "the claim waits", func() bool {
		reg, err := s3compat.ReadRegister(ctx, s.bob, s.newer.Resource)
		return len(result) > 0 || (err == nil && reg.Publishing[s.key] != nil && !reg.Publishing[s.key].Until.IsZero())
	})
	cancel()
	wantOnly(s.t, "the claim that waits", <-result, fencedstore.ErrUnknownOutcome)
	s.newer.ID++
	s3compat.SetNow(store, func() time.Time { return time.Now().Add(2 * time.Minute) })
	wantOnly(s.t, "a claim two minutes later", s.claimWithin(store, s.newer, s3test.Briefly), fencedstore.ErrUnknownOutcome)
}

func fourMinutesLater() time.Time { return time.Now().Add(4 * time.Minute) }

func TestClaimOutwaitsAnUploadThatALifecycleRuleHasAborted(t *testing.T) {
	t.Parallel()
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		s.leaveCommitted()
		_, err := s.srv.Client().AbortMultipartUpload(t.Context(), &s3.AbortMultipartUploadInput{Bucket: &s.srv.Bucket, Key: &s.key, UploadId: s.uploads()[0].UploadId})
		s3test.WantErr(t, "abort", err, nil)
		s.wantWaiting(s.bob)
		s3compat.SetNow(s.alice, fourMinutesLater)
		s.newer.ID++
		s3test.WantErr(t, "a claim of another process, after the time", s.claimWithin(s.alice, s.newer, s3test.Within), nil)
		s.proxy.Deliver()
		s.want("afterwards", "old")
		s.wantTidy("afterwards")
	})
}

// whileJoining returns a Store whose CompleteMultipartUpload for s.key succeeds but does nothing.
// The S3 server versitygw answers like that if an earlier attempt is still running or has crashed.
func (s *site) whileJoining() *s3compat.Store {
	return s3test.Open(s.t, s3test.Front(s.t, s.srv, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodPost && r.URL.Query().Has("uploadId") && strings.HasSuffix(r.URL.Path, s.key) {
			_, _ = fmt.Fprint(w, `<CompleteMultipartUploadResult><ETag>"e-1"</ETag></CompleteMultipartUploadResult>`)
			return
		}
		next.ServeHTTP(w, r)
	}), &s3compat.Options{Prefix: s.prefix})
}

func TestClaimWaitsForACompletionThatStillRuns(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	s.leaveCommitted()
	successor := s.whileJoining()
	s.wantWaiting(successor)
	s.proxy.Deliver()
	s3test.WantErr(t, "claim", s.claimWithin(successor, s.newer, s3test.Within), nil)
	s.want("afterwards", "new")
	s.wantTidy("afterwards")
}

func TestConditionStopsACompletionThatOutlastsTheWait(t *testing.T) {
	t.Parallel()
	one, two := s3test.NewGateways(t)
	if one == two {
		t.Skip("a server that is given by URL may ignore conditions on a completion")
	}
	s := newSite(t, one, two)
	s.leaveCommitted()
	successor := s.whileJoining()
	s.wantWaiting(successor)
	s3compat.SetNow(successor, fourMinutesLater)
	s3test.WantErr(t, "claim", s.claimWithin(successor, s.newer, s3test.Within), nil)
	s3test.WantErr(t, "publish", s.publish(s.bob, s.newer, "newer"), nil)
	s.proxy.Deliver()
	s.want("afterwards", "newer")
}

// The gateway is killed while it is (usually) still assembling an upload's parts. The next claim
// must succeed, and find either the old or the whole new content.
func TestClaimOutlivesAGatewayThatDiesInsideACompletion(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	survivor := testenv.NewS3(t)
	if survivor.Given() {
		t.Skip("a server that is given by URL is never killed")
	}
	doomed := survivor.Gateway(t)
	two := s3test.Server{URL: survivor.DirectURL(), Bucket: survivor.Bucket, Access: survivor.AccessKey, Secret: survivor.SecretKey}
	s := newSite(t, two.Via(doomed.DirectURL()), two)
	large := strings.Repeat("v", 64<<20)
	completing := false
	s.proxy.Set(func(r *s3test.Request) s3test.Fault {
		switch {
		case completing:
			return s3test.SayDenied
		case isCompletion(r):
			completing = true
			return s3test.Late
		}
		return s3test.Pass
	})
	wantOnly(t, "publish", s.alice.Publish(t.Context(), s.older, s.key, strings.NewReader(large), nil), fencedstore.ErrUnknownOutcome)
	delivered := make(chan int)
	go func() { delivered <- s.proxy.Deliver() }()
	testenv.Eventually(t, s3test.Within, "the completion runs", func() bool { return len(s.uploads()) == 0 })
	doomed.Kill(t)
	<-delivered
	var hours atomic.Int64
	s3compat.SetNow(s.bob, func() time.Time { return time.Now().Add(time.Duration(hours.Add(1)) * time.Hour) })
	s3test.WantErr(t, "claim", s.claimWithin(s.bob, s.newer, s3test.Within), nil)
	got := s.content()
	t.Logf("the old object was kept: %t", got == "old")
	if got != "old" && got != large {
		t.Errorf("the object has %d bytes, which are neither the old nor the new", len(got))
	}
	s3test.WantErr(t, "the next write", s.publish(s.bob, s.newer, "newer"), nil)
	s.want("afterwards", "newer")
	s.wantTidy("afterwards")
}

func TestFailedConditionOfACompletionNamesItsCause(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	strict := s3test.Open(t, s3test.Rejecting(t, s.srv, func(r *http.Request) (int, string) {
		if r.Method == http.MethodPost && r.URL.Query().Has("uploadId") && strings.HasSuffix(r.URL.Path, s.key) {
			return http.StatusPreconditionFailed, "PreconditionFailed"
		}
		return 0, ""
	}), &s3compat.Options{Prefix: s.prefix})
	wantOnly(t, "the object is unchanged", s.publish(strict, s.older, "new"), s3compat.ErrConditionsUnsupported)
	s.wantTidy("after an unchanged object")
	overwrite := stalling(func() error { s3test.Overwrite(t, s.srv, s.key, []byte("unfenced")); return nil })
	wantOnly(t, "it was replaced", strict.Publish(t.Context(), s.older, s.key, overwrite, nil), s3compat.ErrContended)
	s.wantTidy("after a replaced object")
}

func TestUnfencedWriterBlocksNoClaim(t *testing.T) {
	t.Parallel()
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		for _, step := range []int{completeStep, completeStep + 1} {
			for name, interfere := range map[string]func(){
				"overwrite": func() { s3test.Overwrite(t, s.srv, s.key, []byte("unfenced")) },
				"delete":    func() { s3test.Remove(t, s.srv, s.key) },
			} {
				what := fmt.Sprintf("%s before step %d", name, step)
				s.reset()
				_ = s.crashInWrite(step, s3test.SayDenied)
				interfere()
				s3test.WantErr(t, what, s.claimWithin(s.bob, s.newer, s3test.Within), nil)
				s.wantTidy(what)
			}
		}
	})
}

func TestPublishThatAnUnfencedWriterOverwritesIsNoSuccess(t *testing.T) {
	t.Parallel()
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		s.proxy.Next(isCompletion, s3test.Stall)
		s.proxy.After(func() { s3test.Overwrite(t, s.srv, s.key, []byte("unfenced")) })
		wantOnly(t, "publish", s.publish(s.alice, s.older, "new"), fencedstore.ErrUnknownOutcome)
		s.wantTidy("afterwards")
	})
}

func TestRefusedCompletionIsAnOrdinaryErrorAndBlocksNoClaim(t *testing.T) {
	t.Parallel()
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		s.proxy.Next(isCompletion, s3test.SayDenied)
		err := s.publish(s.alice, s.older, "new")
		if _, ok := errors.AsType[s3.ResponseError](err); !ok || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("got %v, want the store's refusal", err)
		}
		s.want("afterwards", "old")
		s.wantTidy("afterwards")

		s.key += "/below a file" // impossible on a server that keeps objects as files
		if err := s.publish(s.alice, s.older, "new"); errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("got %v, want a success or a refusal", err)
		}
		s.wantTidy("after an impossible key")
	})
}

func TestClaimWithoutRightsToTheKeyFailsAndKeepsTheRecord(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	s.leaveCommitted()
	narrow := s3test.Open(t, s3test.Rejecting(t, s.srv, func(r *http.Request) (int, string) {
		if r.URL.Path == "/tests/"+s.key {
			return http.StatusForbidden, "AccessDenied"
		}
		return 0, ""
	}), &s3compat.Options{Prefix: s.prefix})
	err := narrow.Claim(t.Context(), s.newer)
	wantOnly(t, "claim", err, fencedstore.ErrUnknownOutcome)
	if !strings.Contains(fmt.Sprint(err), s.key+`": `) {
		t.Errorf("got %v, want the key in it", err)
	}
	s3test.Claim(t, s.bob, s.newer)
	s.want("afterwards", "new")
}

// oddStore is a test case: middleware that gives the fake server a quirk, and the error that
// Publish should then return.
type oddStore struct {
	store func(srv s3test.Server) func(http.ResponseWriter, *http.Request, http.Handler)
	want  error
}

func oddStores(t *testing.T) map[string]oddStore {
	t.Helper()
	isCompletion := func(r *http.Request) bool { return r.Method == http.MethodPost && r.URL.Query().Has("uploadId") }
	hasCondition := func(r *http.Request) bool { return r.Header.Get("If-Match")+r.Header.Get("If-None-Match") != "" }
	type handler = func(http.ResponseWriter, *http.Request, http.Handler)
	return map[string]oddStore{
		"refuses conditions on a completion": {store: func(s3test.Server) handler {
			return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if isCompletion(r) && hasCondition(r) {
					s3test.Answer(w, http.StatusNotImplemented, "NotImplemented")
					return
				}
				next.ServeHTTP(w, r)
			}
		}},
		"demands them": {store: func(s3test.Server) handler {
			return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if isCompletion(r) && !hasCondition(r) {
					s3test.Answer(w, http.StatusForbidden, "AccessDenied")
					return
				}
				next.ServeHTTP(w, r)
			}
		}},
		"drops the metadata of uploads": {want: s3compat.ErrStaleReads, store: func(s3test.Server) handler {
			return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				r.Header.Del("X-Amz-Meta-Fenced-Write")
				next.ServeHTTP(w, r)
			}
		}},
		"completes twice": {want: s3compat.ErrConditionsUnsupported, store: func(srv s3test.Server) handler {
			var completed []string
			return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if isCompletion(r) {
					id := r.URL.Query().Get("uploadId")
					if slices.Contains(completed, id) {
						s3test.Overwrite(t, srv, strings.TrimPrefix(r.URL.Path, "/tests/"), []byte("the older upload"))
					}
					completed = append(completed, id)
				}
				next.ServeHTTP(w, r)
			}
		}},
	}
}

func TestPublishProbesTheStoreFirst(t *testing.T) {
	t.Parallel()
	for name, c := range oddStores(t) {
		srv, f := s3test.NewFake(t), s3test.By(s3test.Alice, 5)
		var scratch atomic.Int64
		handle := c.store(srv)
		s := s3test.Open(t, s3test.Front(t, srv, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if strings.Contains(r.URL.Path, "~probe") {
				scratch.Add(1)
			}
			handle(w, r, next)
		}), nil)
		s3test.Claim(t, s, f)
		wantOnly(t, name, s.Publish(t.Context(), f, "k", strings.NewReader("v"), nil), c.want)
		probed := scratch.Load()
		wantOnly(t, name+", again", s.Publish(t.Context(), f, "k", strings.NewReader("v"), nil), c.want)
		want := []string{"fenced/invoices/register"}
		if c.want == nil {
			want = append(want, "k")
		}
		if got := s3test.Objects(t, srv, ""); !slices.Equal(got, want) || (scratch.Load() == probed) != (c.want == nil) {
			t.Errorf("%s: got the objects %q, want %q, and another probe only after a failure", name, got, want)
		}
	}
}
