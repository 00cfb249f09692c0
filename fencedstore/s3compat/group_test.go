package s3compat_test

import (
	"bytes"
	"context"
	"errors"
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
	"github.com/fenced-go/fenced/internal/testenv"
)

// together starts calls, in order, while a commit of alice is in flight, so that they form one
// group. rule is the proxy's for the commits after that one.
func together(t *testing.T, s *s3compat.Store, p *proxy, rule func(*request) fault, calls ...func() error) []error {
	t.Helper()
	errs := make([]error, len(calls))
	var wg sync.WaitGroup
	inFlight(t, p, func() {
		for i, call := range calls {
			wg.Go(func() { errs[i] = call() })
			testenv.Eventually(t, within, "a call to be queued", func() bool { return s3compat.Queued(s, resource) == i+1 })
		}
		p.take()
		p.set(rule)
	})
	put(t, s, by(alice, 5), "first", nil)
	wg.Wait()
	return errs
}

func putting(ctx context.Context, s *s3compat.Store, f fencedstore.Fence, key string) func() error {
	return func() error { return s.Put(ctx, f, key, strings.NewReader(key), nil) }
}

func TestConcurrentWritesShareACommitAndFailSeparately(t *testing.T) {
	t.Parallel()
	s, p, _ := wired(t, &s3compat.Options{AttemptTimeout: time.Hour})
	ctx, f := t.Context(), by(alice, 5)
	claim(t, s, f)
	errs := together(t, s, p, nil,
		putting(ctx, s, f, "a"),
		func() error {
			return s.Update(ctx, f, func(b *s3compat.Batch) error { return errors.Join(b.Delete("a"), b.Copy("absent", "c")) })
		},
		putting(ctx, s, f, "b"),
	)
	for i, want := range []error{nil, fencedstore.ErrNotFound, nil} {
		wantErr(t, fmt.Sprint("call ", i), errs[i], want)
	}
	wantLines(t, "group", p, "GET invoices/register GetObject", "PUT invoices/register PutObject If-Match")
	wantValue(t, s, "a", []byte("a"))
	wantValue(t, s, "b", []byte("b"))
}

// The Store claims a newer fence, and uses it, while a write of the older one is being prepared.
func TestWriteOfAnOlderFenceDoesNotRideWithAGroup(t *testing.T) {
	t.Parallel()
	s, p, _ := wired(t, &s3compat.Options{AttemptTimeout: time.Hour})
	claim(t, s, by(bob, 4))
	begun, resume, stale := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	go func() {
		stale <- s.Update(t.Context(), by(bob, 4), func(b *s3compat.Batch) error {
			close(begun)
			<-resume
			return b.Delete("a")
		})
	}()
	<-begun
	claim(t, s, by(alice, 5))
	errs := together(t, s, p, nil, putting(t.Context(), s, by(alice, 5), "a"), func() error { close(resume); return <-stale })
	wantErr(t, "newer put", errs[0], nil)
	wantErr(t, "older delete", errs[1], fencedstore.ErrStale)
	wantValue(t, s, "a", []byte("a"))
}

func TestCallerThatLeavesDoesNotEndItsGroup(t *testing.T) {
	t.Parallel()
	s, p, _ := wired(t, &s3compat.Options{AttemptTimeout: time.Hour})
	f := by(alice, 5)
	claim(t, s, f)
	impatient, cancel := context.WithCancel(t.Context())
	defer cancel()
	left := make(chan struct{})
	errs := together(t, s, p, func(*request) fault { cancel(); <-left; return pass },
		func() error {
			defer close(left)
			return s.Put(impatient, f, "a", bytes.NewReader(pattern(20_000)), nil)
		},
		putting(t.Context(), s, f, "b"),
	)
	wantErr(t, "the one that left", errs[0], fencedstore.ErrUnknownOutcome)
	wantErr(t, "the other", errs[1], nil)
	wantValue(t, s, "a", pattern(20_000))
}

func TestKeyIsNotMissedBecauseOfAWriteThatFailed(t *testing.T) {
	t.Parallel()
	s, p, _ := wired(t, &s3compat.Options{AttemptTimeout: time.Hour})
	f := by(alice, 5)
	claim(t, s, f)
	deny := func(r *request) fault {
		if conditional(r) {
			return sayDenied
		}
		return pass
	}
	for _, err := range together(t, s, p, deny,
		func() error { return s.Delete(t.Context(), f, "first") },
		func() error { return s.Copy(t.Context(), f, "first", "copy") },
	) {
		noVerdict(t, "denied group", err)
	}
}

func TestWriteThatIsTooLargeDoesNotFailItsGroup(t *testing.T) {
	t.Parallel()
	s, p, _ := wired(t, &s3compat.Options{AttemptTimeout: time.Hour, MaxVersion: 2})
	f := by(alice, 5)
	claim(t, s, f)
	opts := &s3compat.PutOptions{ContentType: strings.Repeat("x", 2000)}
	errs := together(t, s, p, nil, putting(t.Context(), s, f, "a"), func() error {
		return s.Update(t.Context(), f, func(b *s3compat.Batch) (err error) {
			for i := 0; err == nil && i < s3compat.MaxManifest/2000; i++ {
				err = b.Put(t.Context(), manyKey(i), strings.NewReader(""), opts)
			}
			return err
		})
	})
	wantErr(t, "small", errs[0], nil)
	wantErr(t, "large", errs[1], s3compat.ErrTooLarge)
}

func TestCopySeesWhatAnotherStoreHasPut(t *testing.T) {
	t.Parallel()
	a, b := pair(t, newFake(t))
	put(t, b, by(alice, 5), "draft", []byte("v"))
	wantErr(t, "copy", a.Copy(t.Context(), by(alice, 5), "draft", "final"), nil)
	wantValue(t, b, "final", []byte("v"))
	claim(t, b, by(bob, 6))
	wantErr(t, "older copy of nothing", a.Copy(t.Context(), by(alice, 5), "absent", "final"), fencedstore.ErrStale)
}

func TestBatchUploadsInParallelWithinABound(t *testing.T) {
	t.Parallel()
	var inFlight, arrived atomic.Int64
	full := make(chan struct{})
	srv := front(t, newFake(t), func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/d/") {
			if n := inFlight.Add(1); n > s3compat.MaxParallel {
				t.Errorf("%d uploads at once", n)
			}
			if arrived.Add(1) == s3compat.MaxParallel {
				close(full)
			}
			select {
			case <-full:
			case <-time.After(within):
				t.Error("an upload waited for others in vain")
			}
			inFlight.Add(-1)
		}
		next.ServeHTTP(w, r)
	})
	s := open(t, srv, &s3compat.Options{InlineLimit: -1, AttemptTimeout: time.Hour})
	claim(t, s, by(alice, 5))
	err := s.Update(t.Context(), by(alice, 5), func(b *s3compat.Batch) (err error) {
		body := make([]byte, 1)
		for i := 0; err == nil && i < 50; i++ {
			ctx, cancel := context.WithCancel(t.Context()) // context and body end with the call
			body[0] = byte(i)
			err = b.Put(ctx, manyKey(i), bytes.NewReader(body), nil)
			cancel()
		}
		return err
	})
	wantErr(t, "update", err, nil)
	for i := range 50 {
		wantValue(t, s, manyKey(i), []byte{byte(i)})
	}
}

func TestBatchWithAFailedUploadLeavesNothing(t *testing.T) {
	t.Parallel()
	s, p, srv := wired(t, &s3compat.Options{InlineLimit: -1})
	claim(t, s, by(alice, 5))
	p.next(isData, append(slices.Repeat([]fault{pass}, 4), sayDenied)...)
	if err := putMany(t.Context(), s, by(alice, 5), 5, "v"); !strings.Contains(fmt.Sprint(err), "AccessDenied") {
		t.Errorf("got %v, want the upload's error", err)
	}
	wantMany(t, s, 0)
	if left := objects(t, srv, "p/invoices/d/"); len(left) != 0 {
		t.Errorf("left behind: %v", left)
	}
}
