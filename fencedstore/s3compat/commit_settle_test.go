package s3compat_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

// After a lost reply or an ambiguous error, a write must still succeed, and be applied only once.
func TestLostAndAmbiguousRepliesAreSettled(t *testing.T) {
	t.Parallel()
	for name, faults := range map[string][]s3test.Fault{
		"reply lost":                       {s3test.DoReset},
		"request lost":                     {s3test.SayReset},
		"500 with effect":                  {s3test.Do500},
		"500 without effect":               {s3test.Say500},
		"500 without effect, reply lost":   {s3test.Say500, s3test.DoReset},
		"request lost three times":         {s3test.SayReset, s3test.SayReset, s3test.SayReset},
		"409":                              {s3test.Say409},
		"409 in other words":               {s3test.SayBusy, s3test.SayRaced},
		"409 twice, then reply lost":       {s3test.Say409, s3test.Say409, s3test.DoReset},
		"reply lost, then 409":             {s3test.DoReset, s3test.Say409},
		"reply lost, then 500":             {s3test.DoReset, s3test.Say500},
		"every reply lost for a while":     {s3test.DoReset, s3test.DoReset, s3test.DoReset, s3test.DoReset},
		"delivered after the caller is on": {s3test.Late},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, srv := s3test.Wired(t, s3test.Clone(s3test.Patient))
			p.Next(s3test.Conditional, faults...)
			s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
			p.Next(s3test.Conditional, faults...)
			s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", []byte("one"))
			before := storedVersion(t, srv, "p")
			p.Deliver()
			if after := storedVersion(t, srv, "p"); after != before {
				t.Errorf("what was late has changed the register from %s to %s", before, after)
			}
			s3test.WantValue(t, s, "k", []byte("one"))
			p.Next(s3test.Conditional, faults...)
			s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", []byte("two"))
			s3test.WantValue(t, s, "k", []byte("two"))
			p.Next(s3test.Conditional, faults...)
			s3test.Claim(t, s, s3test.By(s3test.Bob, 6))
			p.Deliver()
			s3test.WantErr(t, "older put", s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("three"), nil), fencedstore.ErrStale)
			s3test.WantValue(t, s, "k", []byte("two"))
		})
	}
}

// A conditional PUT succeeds, but its reply is lost. The plain SDK retries and reports a 412. The
// Store must report success.
func TestRetriesOfTheSDKHideTheOwnWrite(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	p := s3test.NewProxy(t, srv.URL)
	api := srv.Via(p.URL).Client()
	p.Next(s3test.Conditional, s3test.DoReset)
	_, err := api.PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: &srv.Bucket, Key: aws.String("lock"), Body: strings.NewReader("mine"), IfNoneMatch: aws.String("*"),
	})
	if err == nil || !strings.Contains(err.Error(), "PreconditionFailed") {
		t.Errorf("naive: got %v, want the 412 that its own first attempt has caused", err)
	}
	if n := len(p.Take()); n != 2 {
		t.Errorf("naive: %d requests, want 2", n)
	}
	s := s3test.Open(t, srv.Via(p.URL), nil)
	p.Take()
	p.Next(s3test.Conditional, s3test.DoReset)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	p.Next(s3test.Conditional, s3test.DoReset)
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", []byte("mine"))
	p.Set(nil)
	s3test.WantValue(t, s, "k", []byte("mine"))
}

// The Store does its own retries of conditional writes, so it must disable the SDK's, however the
// client is configured.
func TestConditionalWritesAreSentOnceByTheSDK(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	p := s3test.NewProxy(t, srv.URL)
	stubborn := s3.New(srv.Via(p.URL).Client().Options(), func(o *s3.Options) { o.RetryMaxAttempts = 7 })
	s, err := s3compat.Open(t.Context(), stubborn, srv.Bucket, &s3compat.Options{SettleTimeout: s3test.Briefly})
	if err != nil {
		t.Fatal(err)
	}
	p.Take()
	p.Set(func(r *s3test.Request) s3test.Fault {
		if s3test.Conditional(r) {
			return s3test.Say500
		}
		return s3test.Pass
	})
	s3test.WantErr(t, "claim", s.Claim(t.Context(), s3test.By(s3test.Alice, 5)), fencedstore.ErrUnknownOutcome)
	sent := map[string]int{} // number of PUTs, by SDK invocation ID
	for _, r := range p.Take() {
		if r.Method == http.MethodPut {
			sent[r.Header.Get("Amz-Sdk-Invocation-Id")]++
		}
	}
	for call, n := range sent {
		if n > 1 || call == "" {
			t.Errorf("the call %q sent its write %d times", call, n)
		}
	}
	if len(sent) == 0 {
		t.Error("nothing was written")
	}
}

// After a lost reply, reading the old ETag does not prove that the write failed: the request may
// still be in flight. Only a change of the ETag stops it from being applied later.
func TestALookThatFindsNothingIsNotFinal(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	p := s3test.NewProxy(t, srv.URL)
	api := srv.Via(p.URL).Client()
	key := aws.String("naive")
	first, err := api.PutObject(t.Context(), &s3.PutObjectInput{Bucket: &srv.Bucket, Key: key, Body: strings.NewReader("old")})
	if err != nil {
		t.Fatal(err)
	}
	p.Next(s3test.Conditional, s3test.Late)
	_, err = api.PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: &srv.Bucket, Key: key, Body: strings.NewReader("ghost"), IfMatch: first.ETag,
	}, func(o *s3.Options) { o.Retryer = aws.NopRetryer{} })
	if err == nil {
		t.Fatal("got no error from a lost request")
	}
	if got := s3test.ETagOf(t, srv, *key); got != *first.ETag {
		t.Fatalf("naive: ETag %s, want the old one: the write seems not to have happened", got)
	}
	p.Deliver()
	if got := s3test.ETagOf(t, srv, *key); got == *first.ETag {
		t.Error("naive: want the ghost to land after the look")
	}

	s := s3test.Open(t, srv.Via(p.URL), s3test.Clone(s3test.Patient))
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	p.Next(s3test.Conditional, s3test.Late)
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", []byte("one"))
	before := storedVersion(t, srv, s3compat.DefaultPrefix)
	if n := p.Deliver(); n != 1 {
		t.Fatalf("%d requests were late, want 1", n)
	}
	if after := storedVersion(t, srv, s3compat.DefaultPrefix); after != before {
		t.Errorf("the ghost has changed the register from %s to %s", before, after)
	}
}

// A's write ends in ErrUnknownOutcome, and may still be in flight. Once B has claimed, a late
// arrival of that write must change nothing.
func TestAClaimMakesTheFateOfAnUnknownWriteFinal(t *testing.T) {
	t.Parallel()
	for name, landsFirst := range map[string]bool{"it landed": true, "it has not landed": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := s3test.NewFake(t)
			p := s3test.NewProxy(t, srv.URL)
			a := s3test.Open(t, srv.Via(p.URL), &s3compat.Options{SettleTimeout: s3test.Briefly})
			b := s3test.Open(t, srv, nil)
			s3test.Claim(t, a, s3test.By(s3test.Alice, 5))
			deaf := false
			p.Set(func(r *s3test.Request) s3test.Fault {
				switch {
				case deaf:
					return s3test.SayReset
				case s3test.Conditional(r):
					deaf = true
					return s3test.Late
				}
				return s3test.Pass
			})
			err := a.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("one"), nil)
			s3test.WantErr(t, "put without an answer", err, fencedstore.ErrUnknownOutcome)
			p.Set(nil)
			want := fencedstore.ErrNotFound
			if landsFirst {
				p.Deliver()
				want = nil
			}
			s3test.Claim(t, b, s3test.By(s3test.Bob, 6))
			_, err = b.Get(t.Context(), s3test.Resource, "k", nil)
			if !errors.Is(err, want) {
				t.Errorf("after the claim: got %v, want %v", err, want)
			}
			before := storedVersion(t, srv, s3compat.DefaultPrefix)
			p.Deliver()
			if after := storedVersion(t, srv, s3compat.DefaultPrefix); after != before {
				t.Errorf("the older holder's write landed after the claim: %s became %s", before, after)
			}
			s3test.WantErr(t, "repeated put", a.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("one"), nil), fencedstore.ErrStale)
		})
	}
}

// A Put's reply is lost, and other writes follow. The Put can still look up its outcome, unless
// more than MaxHistory writes have followed.
func TestHistoryTellsOfAWriteThatWasWrittenOver(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		others int
		want   error
	}{
		{"at once", 1, nil},
		{"at the end of the history", register.MaxHistory, nil},
		{"behind the end of the history", register.MaxHistory + 1, fencedstore.ErrUnknownOutcome},
	} {
		for _, landed := range []bool{true, false} {
			t.Run(fmt.Sprint(c.name, ", landed ", landed), func(t *testing.T) {
				t.Parallel()
				srv := s3test.NewFake(t)
				p := s3test.NewProxy(t, srv.URL)
				a, other := s3test.Open(t, srv.Via(p.URL), s3test.Clone(s3test.Patient)), s3test.Open(t, srv, nil)
				s3test.Claim(t, a, s3test.By(s3test.Alice, 5))
				p.Next(s3test.Conditional, doResetThen(landed))
				others := c.others
				if !landed {
					others++ // one more write fills the history slot that ours would have
				}
				overwritten := make(chan struct{})
				p.After(func() {
					for range others {
						s3test.Put(t, other, s3test.By(s3test.Alice, 5), "other", []byte("x"))
					}
					close(overwritten)
				})
				err := a.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("one"), nil)
				<-overwritten
				s3test.WantErr(t, "put", err, c.want)
				if err == nil {
					s3test.WantValue(t, a, "k", []byte("one"))
				}
			})
		}
	}
}

// Writer A misses more commits than the history of writes can hold. Its next write gets a 412,
// which alone proves that the write failed. So Put must retry, and not return ErrUnknownOutcome.
func TestIdleWriterIsNotInDoubt(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	a, other := s3test.Open(t, srv, nil), s3test.Open(t, srv, nil)
	s3test.Claim(t, a, s3test.By(s3test.Alice, 5))
	busy := func() {
		for range register.MaxHistory + 10 {
			s3test.Put(t, other, s3test.By(s3test.Alice, 5), "other", []byte("x"))
		}
	}
	busy()
	s3test.Put(t, a, s3test.By(s3test.Alice, 5), "k", []byte("one"))
	s3test.WantValue(t, other, "k", []byte("one"))
	busy()
	s3test.Claim(t, other, s3test.By(s3test.Bob, 6))
	s3test.WantErr(t, "put", a.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("two"), nil), fencedstore.ErrStale)
}

func doResetThen(landed bool) s3test.Fault {
	if landed {
		return s3test.DoReset
	}
	return s3test.SayReset
}

// A's Put gets no reply, and B claims before A can check the outcome. If the write was applied, Put
// must succeed. Otherwise it must return ErrStale.
func TestWriteThatLandedBeforeANewerClaimIsReportedAsDone(t *testing.T) {
	t.Parallel()
	for name, landed := range map[string]bool{"it landed": true, "it was lost": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := s3test.NewFake(t)
			p := s3test.NewProxy(t, srv.URL)
			a, b := s3test.Open(t, srv.Via(p.URL), s3test.Clone(s3test.Patient)), s3test.Open(t, srv, nil)
			s3test.Claim(t, a, s3test.By(s3test.Alice, 5))
			p.Next(s3test.Conditional, doResetThen(landed))
			p.After(func() { s3test.Claim(t, b, s3test.By(s3test.Bob, 6)) })
			err := a.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("one"), nil)
			if landed {
				s3test.WantErr(t, "put", err, nil)
				s3test.WantValue(t, b, "k", []byte("one"))
			} else {
				s3test.WantErr(t, "put", err, fencedstore.ErrStale)
				_, err = b.Get(t.Context(), s3test.Resource, "k", nil)
				s3test.WantErr(t, "get", err, fencedstore.ErrNotFound)
			}
			s3test.WantErr(t, "next put", a.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("two"), nil), fencedstore.ErrStale)
		})
	}
}

// The write may still be applied later, so its uploaded data must stay.
func TestNothingIsCleanedUpOnAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, &s3compat.Options{SettleTimeout: s3test.Briefly})
	value := s3test.Pattern(100_000)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	p.Set(func(r *s3test.Request) s3test.Fault {
		if s3test.Conditional(r) {
			return s3test.Late
		}
		return s3test.Pass
	})
	err := s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", bytes.NewReader(value), nil)
	s3test.WantErr(t, "put", err, fencedstore.ErrUnknownOutcome)
	for _, r := range p.Take() {
		if r.Method == http.MethodDelete {
			t.Errorf("%s was deleted", r.Path)
		}
	}
	p.Set(nil)
	p.Deliver()
	s3test.WantValue(t, s3test.Open(t, srv, &s3compat.Options{Prefix: "p"}), "k", value)
}

func TestUploadsOfARefusedCommitAreRemoved(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, nil)
	b := s3test.Open(t, srv, &s3compat.Options{Prefix: "p"})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	p.Next(s3test.IsData, s3test.Stall)
	// Take over between the Put's upload and its commit.
	p.After(func() { s3test.Claim(t, b, s3test.By(s3test.Bob, 6)) })
	err := s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", bytes.NewReader(s3test.Pattern(100_000)), nil)
	s3test.WantErr(t, "put", err, fencedstore.ErrStale)
	if left := s3test.Objects(t, srv, "p/invoices/d/"); len(left) != 0 {
		t.Errorf("left behind: %v", left)
	}
}

func TestRefusalsOfTheStoreAreReturnedAtOnce(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		f    s3test.Fault
		want error
	}{
		{"501", s3test.Say501, s3compat.ErrConditionsUnsupported},
		{"403", s3test.SayDenied, nil},
		{"409 about the bucket", s3test.SayInUse, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s, p, _ := s3test.Wired(t, nil)
			s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
			p.Take()
			p.Next(s3test.Conditional, c.f)
			err := s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("v"), nil)
			if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) || c.want != nil && !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
			if n := len(p.Take()); n != 1 {
				t.Errorf("%d requests, want 1", n)
			}
			// If an earlier attempt got no reply, it may have been applied despite this error.
			p.Next(s3test.Conditional, s3test.SayReset, c.f)
			err = s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("v"), nil)
			s3test.WantErr(t, "refused after an open attempt", err, fencedstore.ErrUnknownOutcome)
		})
	}
}

// If the server keeps answering 409, the write was not applied, and the fence may be valid. So the
// error must be neither a fencing error nor ErrUnknownOutcome.
func TestConflictsWithoutEndAreNotAVerdict(t *testing.T) {
	t.Parallel()
	s, p, _ := s3test.Wired(t, &s3compat.Options{SettleTimeout: s3test.Briefly})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	p.Set(func(r *s3test.Request) s3test.Fault {
		if s3test.Conditional(r) {
			return s3test.Say409
		}
		return s3test.Pass
	})
	err := s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("v"), nil)
	for _, class := range []error{fencedstore.ErrStale, fencedstore.ErrUnknownOutcome, fencedstore.ErrNotClaimed} {
		if err == nil || errors.Is(err, class) {
			t.Errorf("got %v, want an error that is not %v", err, class)
		}
	}
	if n := len(p.Take()); n < 2 {
		t.Errorf("%d requests, want repetitions", n)
	}
}

func TestAContextThatEndsMeanwhileLeavesTheOutcomeUnknown(t *testing.T) {
	t.Parallel()
	s, p, _ := s3test.Wired(t, nil)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	cause := errors.New("the night is over")
	ctx, cancel := context.WithCancelCause(t.Context())
	p.Set(func(r *s3test.Request) s3test.Fault {
		if s3test.Conditional(r) {
			cancel(cause)
			return s3test.SayReset
		}
		return s3test.Pass
	})
	err := s.Put(ctx, s3test.By(s3test.Alice, 5), "k", strings.NewReader("v"), nil)
	s3test.WantErr(t, "put", err, fencedstore.ErrUnknownOutcome)
	s3test.WantErr(t, "put", err, context.Canceled)
	s3test.WantErr(t, "put", err, cause)
}

func TestTheProxyPassesWhatItShould(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, nil)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", s3test.Pattern(1000))
	s3test.WantValue(t, s3test.Open(t, srv, &s3compat.Options{Prefix: "p"}), "k", s3test.Pattern(1000))
	for _, r := range p.Take() {
		if r.Status == 0 {
			t.Errorf("%s %s did not reach the server", r.Method, r.Path)
		}
	}
}

func TestSettleTimeoutAlsoBoundsTheLookAtWhatCameFirst(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	s, p, srv := s3test.Wired(t, &s3compat.Options{Prefix: "p", AttemptTimeout: 3 * time.Second, SettleTimeout: 3 * time.Second})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	s3test.Put(t, s3test.Open(t, srv, &s3compat.Options{Prefix: "p"}), s3test.By(s3test.Alice, 5), "k", []byte("v"))
	var reads atomic.Int64
	p.Set(func(r *s3test.Request) s3test.Fault {
		if r.Method != http.MethodGet {
			return s3test.Pass
		}
		reads.Add(1)
		return s3test.Silent
	})
	if err := s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("w"), nil); err == nil {
		t.Error("put without an answer: got no error")
	}
	if n := reads.Load(); n > 3 {
		t.Errorf("%d reads of 3 s each, within 3 s", n)
	}
}

// A write gets its 412 only after SettleTimeout has passed. The 412 still proves that nothing was
// written, so the Store must retry.
func TestRefusalThatArrivesLateIsNoUnknownOutcome(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, &s3compat.Options{SettleTimeout: s3test.Briefly})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	s3test.Put(t, s3test.Open(t, srv, &s3compat.Options{Prefix: "p"}), s3test.By(s3test.Alice, 5), "k", []byte("v"))
	p.Next(s3test.Conditional, s3test.Stall)
	p.After(func() { <-time.After(s3test.Briefly + s3test.Briefly/4) })
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", []byte("w"))
	s3test.WantValue(t, s, "k", []byte("w"))
}

func storedVersion(t *testing.T, srv s3test.Server, prefix string) string {
	t.Helper()
	r, err := register.Decode(s3test.Download(t, srv, prefix+"/invoices/register"))
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(r.Seq, " ", r.Write)
}

// With bucket versioning on, Ceph 16 and versitygw 1.8 can answer 412 although the condition holds.
// The error must point to versioning.
func TestConditionThatFailsOnAnUnchangedRegisterNamesVersioning(t *testing.T) {
	t.Parallel()
	var refusing atomic.Bool
	s := s3test.Open(t, s3test.Rejecting(t, s3test.NewFake(t), func(r *http.Request) (int, string) {
		if r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "/register") && refusing.Load() {
			return http.StatusPreconditionFailed, "PreconditionFailed"
		}
		return 0, ""
	}), nil)
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	refusing.Store(true)
	// The calls must give up early. Retrying until SettleTimeout would end in ErrUnknownOutcome.
	ctx := t.Context()
	for name, err := range map[string]error{
		"put":         s3test.Putting(ctx, s, f, "k")(),
		"claim":       s.Claim(ctx, s3test.By(s3test.Bob, 6)),
		"first claim": s.Claim(ctx, fencedstore.Fence{Resource: "new", ID: 1, Holder: s3test.Bob}),
	} {
		if !errors.Is(err, s3compat.ErrConditionsUnsupported) || errors.Is(err, fencedstore.ErrUnknownOutcome) || !strings.Contains(err.Error(), "versioning") {
			t.Errorf("%s: got %v, want a certain error that names versioning", name, err)
		}
	}
}
