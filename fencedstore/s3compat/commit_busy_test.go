package s3compat_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/commit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

// A holder that writes nonstop tends to win every race, because it has the current ETag cached. A
// new holder's claim must still succeed.
func TestClaimComesThroughAgainstABusyHolder(t *testing.T) {
	t.Parallel()
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		opts := &s3compat.Options{Prefix: s3test.FreshPrefix()}
		next := s3test.Open(t, srv, opts)
		s3test.Claim(t, next, s3test.By(s3test.Alice, 5))
		var begun, commits atomic.Int64
		var wg sync.WaitGroup
		for range 3 {
			busy := s3test.Open(t, srv, opts)
			wg.Go(func() {
				for begun.Add(1); ; commits.Add(1) {
					err := busy.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("x"), nil)
					if errors.Is(err, fencedstore.ErrStale) {
						return
					}
					if err != nil {
						t.Errorf("busy put: %v", err)
						return
					}
				}
			})
		}
		testenv.Eventually(t, s3test.Within, "the busy holder to commit", func() bool { return commits.Load() > 10 })
		before := commits.Load()
		s3test.Claim(t, next, s3test.By(s3test.Bob, 6))
		after := commits.Load()
		wg.Wait()
		t.Logf("%d commits of the older holder went before the claim", after-before)
		s3test.Put(t, next, s3test.By(s3test.Bob, 6), "k", []byte("mine"))
		s3test.WantValue(t, next, "k", []byte("mine"))
	})
}

func TestWritersOfOneTenureLoseNothing(t *testing.T) {
	t.Parallel()
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		opts := &s3compat.Options{Prefix: s3test.FreshPrefix()}
		handles := []*s3compat.Store{s3test.Open(t, srv, opts), s3test.Open(t, srv, opts)}
		f := s3test.By(s3test.Alice, 5)
		s3test.Claim(t, handles[0], f)
		const writers, each = 6, 5
		var wg sync.WaitGroup
		for w := range writers {
			wg.Go(func() {
				for i := range each {
					key := fmt.Sprint(w, "/", i)
					if err := handles[w%2].Put(t.Context(), f, key, strings.NewReader(key), nil); err != nil {
						t.Errorf("put: %v", err)
					}
				}
			})
		}
		wg.Wait()
		list, err := handles[0].List(t.Context(), s3test.Resource, "")
		if err != nil || len(list) != writers*each {
			t.Errorf("got %d keys, %v, want %d", len(list), err, writers*each)
		}
	})
}

// losing returns two Stores. other wins every race to commit, until s makes its last allowed
// attempt. That attempt is applied, but its reply is lost and ctx is canceled.
func losing(t *testing.T) (ctx context.Context, s, other *s3compat.Store) {
	t.Helper()
	srv := s3test.NewFake(t)
	s, h := s3test.OpenHooked(t, srv, nil)
	other = s3test.Open(t, s3test.Rejecting(t, srv, func(r *http.Request) (int, string) {
		// s asks for a pause by creating the "write" object. Hide that object, so that the
		// competing Store keeps winning.
		if strings.HasSuffix(r.URL.Path, "/write") {
			return http.StatusNotFound, "NoSuchKey"
		}
		return 0, ""
	}), nil)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	ctx, cancel := context.WithCancel(t.Context())
	sent := 0
	h.Put = func(*s3.PutObjectInput) func(error) error {
		sent++
		if sent < commit.MaxLosses {
			s3test.Put(t, other, s3test.By(s3test.Alice, 5), "other", []byte("x"))
			return nil
		}
		return func(error) error {
			cancel()
			return errors.New("the reply is lost")
		}
	}
	return ctx, s, other
}

// A call runs out of retries, and the reply to its last attempt is lost. That attempt may have
// succeeded, so the call must report an unknown outcome and keep its upload.
func TestLastAttemptOfManyIsInDoubtWhenItsReplyIsLost(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for name, call := range map[string]func(ctx context.Context, s *s3compat.Store) error{
		"claim": func(ctx context.Context, s *s3compat.Store) error { return s.Claim(ctx, s3test.By(s3test.Alice, 5)) },
		"put": func(ctx context.Context, s *s3compat.Store) error {
			return s.Put(ctx, s3test.By(s3test.Alice, 5), "k", bytes.NewReader(s3test.Pattern(20_000)), nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, s, other := losing(t)
			err := call(ctx, s)
			s3test.WantErr(t, name, err, fencedstore.ErrUnknownOutcome)
			s3test.WantErr(t, name, err, context.Canceled)
			if errors.Is(err, s3compat.ErrContended) {
				t.Errorf("%s: got %v, which says that nothing has happened", name, err)
			}
			if name == "put" {
				s3test.WantValue(t, other, "k", s3test.Pattern(20_000))
			}
		})
	}
}
