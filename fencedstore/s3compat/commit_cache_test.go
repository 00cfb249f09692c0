package s3compat_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

// stallNext runs call in the background, and holds back the answer to the next request that matches.
// finish delivers the answer, and returns the result of call.
func stallNext(t *testing.T, p *s3test.Proxy, matches func(*s3test.Request) bool, call func() error) (finish func() error) {
	t.Helper()
	stalled := make(chan struct{})
	resume := make(chan struct{})
	result := make(chan error, 1)
	p.Next(matches, s3test.Stall)
	p.After(func() {
		close(stalled)
		<-resume
	})
	go func() { result <- call() }()
	select {
	case <-stalled:
	case err := <-result:
		t.Fatalf("the call has returned %v without the request", err)
	}
	finish = sync.OnceValue(func() error {
		close(resume)
		return <-result
	})
	t.Cleanup(func() { _ = finish() })
	return finish
}

func isGet(r *s3test.Request) bool { return r.Method == http.MethodGet }

func TestStuckReadOfAPutStopsNoOtherPut(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, &s3compat.Options{AttemptTimeout: time.Hour})
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s3test.Open(t, srv, &s3compat.Options{Prefix: "p"}), f) // s has no cached register
	finish := stallNext(t, p, isGet, s3test.Putting(t.Context(), s, f, "stuck"))

	ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
	defer cancel()
	s3test.WantErr(t, "the later put", s3test.Putting(ctx, s, f, "later")(), nil)
	s3test.WantErr(t, "the stuck put", finish(), nil)
	s3test.WantValue(t, s, "later", []byte("later"))
	s3test.WantValue(t, s, "stuck", []byte("stuck"))
}

// With a download for each call, a narrow link would finish none of them.
func TestPutsBehindAStuckReadShareOneRead(t *testing.T) {
	t.Parallel()
	const calls = 100
	s, p, srv := s3test.Wired(t, &s3compat.Options{AttemptTimeout: time.Hour})
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s3test.Open(t, srv, &s3compat.Options{Prefix: "p"}), f) // s has no cached register
	stallNext(t, p, isGet, s3test.Putting(t.Context(), s, f, "stuck"))
	p.Take()

	ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
	defer cancel()
	var wg sync.WaitGroup
	for i := range calls {
		wg.Go(func() { s3test.WantErr(t, "put", s3test.Putting(ctx, s, f, fmt.Sprint(i))(), nil) })
	}
	wg.Go(func() {
		s3test.WantErr(t, "a stale put", s3test.Putting(ctx, s, s3test.By(s3test.Alice, 4), "stale")(), fencedstore.ErrStale)
	})
	wg.Wait()
	reads := slices.DeleteFunc(p.Take(), func(r *s3test.Request) bool { return !isGet(r) })
	if len(reads) > calls/10 {
		t.Errorf("%d calls sent %d reads, want them to share reads", calls, len(reads))
	}
}

// hookedBody is an empty body that calls a function when it is read.
type hookedBody func()

func (hook hookedBody) Read([]byte) (int, error) {
	hook()
	return 0, io.EOF
}

// A read returns a register from before a Publish began, just after an unknown outcome has emptied
// the cache. If the read cached that register, the Publish would miss its own record, and fail with
// ErrContended.
func TestLateReadCachesNoOlderRegister(t *testing.T) {
	t.Parallel()
	f := s3test.By(s3test.Alice, 5)
	errRollBack := errors.New("roll back")
	for name, c := range map[string]struct {
		read func(context.Context, *s3compat.Store) error
		want error
	}{
		"Update": {func(ctx context.Context, s *s3compat.Store) error {
			return s.Update(ctx, f, func(*s3compat.Batch) error { return errRollBack })
		}, errRollBack},
		"Get": {func(ctx context.Context, s *s3compat.Store) error {
			return s3test.Second(s.Get(ctx, f.Resource, "absent", nil))
		}, fencedstore.ErrNotFound},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, srv := s3test.Wired(t, &s3compat.Options{AttemptTimeout: time.Hour})
			fillInline(t, s3test.Open(t, srv, &s3compat.Options{Prefix: "p"})) // Get caches only large registers
			finishRead := stallNext(t, p, isGet, func() error { return c.read(t.Context(), s) })

			duringUpload := sync.OnceFunc(func() {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				s3test.Always(s3test.SayReset)(p)
				p.After(cancel)
				s3test.WantErr(t, "put", s3test.Putting(ctx, s, f, "k")(), fencedstore.ErrUnknownOutcome)
				p.Set(nil)
				s3test.WantErr(t, "the late read", finishRead(), c.want)
			})
			ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
			defer cancel()
			body := io.MultiReader(strings.NewReader("v"), hookedBody(duringUpload))
			s3test.WantErr(t, "publish", s.Publish(ctx, f, "index", body, nil), nil)
		})
	}
}
