package s3compat_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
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

// Fail each of Open's requests in turn, either before or after the server has executed it.
func TestOpenSurvivesOneFailureOfAnyRequest(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	srv := s3test.NewFake(t)
	requests := s3test.Open(t, srv, nil).Report().Requests
	for name, f := range map[string]s3test.Fault{"500": s3test.Say500, "500 with effect": s3test.Do500, "reply lost": s3test.DoReset} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := s3test.NewProxy(t, srv.URL)
			for failing := range requests {
				n := -1
				p.Set(func(*s3test.Request) s3test.Fault {
					n++
					if n == failing {
						return f
					}
					return s3test.Pass
				})
				s, err := s3compat.Open(t.Context(), srv.Via(p.URL).Client(), srv.Bucket, nil)
				if err != nil {
					t.Fatalf("request %d failed: %v", failing, err)
				}
				if r := s.Report(); r.Unquoted || !strings.Contains(r.String(), "it heard 412") {
					t.Errorf("request %d failed: the report is\n%s", failing, r)
				}
			}
		})
	}
}

type rejection struct {
	status int // 0 resets the connection
	code   string
}

// outages are the transient errors that S3 providers expect a client to retry.
var outages = []rejection{
	{http.StatusServiceUnavailable, "SlowDown"},      // AWS, Ceph
	{http.StatusServiceUnavailable, "SlowDownWrite"}, // MinIO
	{http.StatusTooManyRequests, "TooManyRequests"},  // R2
	{http.StatusBadRequest, "ThrottlingException"},   // AWS KMS
	{http.StatusBadGateway, ""},
	{},
}

func TestOutageOfTwoSecondsIsWaitedOut(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for _, o := range outages {
		t.Run(fmt.Sprint(o), func(t *testing.T) {
			t.Parallel()
			var until atomic.Pointer[time.Time]
			until.Store(new(time.Time))
			srv := s3test.Front(t, s3test.NewFake(t), func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				switch {
				case time.Now().After(*until.Load()):
					next.ServeHTTP(w, r)
				case o.status == 0:
					panic(http.ErrAbortHandler)
				default:
					s3test.Answer(w, o.status, o.code)
				}
			})
			s, f := s3test.Open(t, srv, nil), s3test.By(s3test.Alice, 5)
			s3test.Claim(t, s, f)
			s3test.Put(t, s, f, "k", s3test.Pattern(20_000))
			calls := everyCall(t.Context(), s, f)
			// Skip Open for connection resets (status 0): it gives up early on a server that has
			// never answered.
			if o.status != 0 {
				calls["open"] = func() error { return s3test.Second(s3compat.Open(t.Context(), srv.Client(), srv.Bucket, nil)) }
			}
			until.Store(new(time.Now().Add(2 * time.Second)))
			var wg sync.WaitGroup
			for name, call := range calls {
				wg.Go(func() { s3test.WantErr(t, name, call(), nil) })
			}
			wg.Wait()
		})
	}
}

// everyCall returns the Store's main operations by name. The key "k" must exist.
func everyCall(ctx context.Context, s *s3compat.Store, f fencedstore.Fence) map[string]func() error {
	other := fencedstore.Fence{Resource: "other", ID: 1, Holder: s3test.Alice}
	return map[string]func() error{
		"claim":      func() error { return s.Claim(ctx, other) },
		"small put":  func() error { return s.Put(ctx, f, "small", strings.NewReader("v"), nil) },
		"object put": func() error { return s.Put(ctx, f, "object", strings.NewReader(strings.Repeat("v", 20_000)), nil) },
		"list":       func() error { return s3test.Second(s.List(ctx, s3test.Resource, "")) },
		"gc":         func() error { return s3test.Second(s.GC(ctx, f)) },
		"get": func() error {
			o, err := s.Get(ctx, s3test.Resource, "k", nil)
			if err != nil {
				return err
			}
			return o.Body.Close()
		},
	}
}

func TestRetriesEndWithTheContextOrSettleTimeout(t *testing.T) {
	t.Parallel()
	var down atomic.Bool
	srv := s3test.Rejecting(t, s3test.NewFake(t), func(*http.Request) (int, string) {
		if down.Load() {
			return http.StatusServiceUnavailable, "SlowDown"
		}
		return 0, ""
	})
	s, hasty := s3test.Open(t, srv, nil), s3test.Open(t, srv, &s3compat.Options{SettleTimeout: s3test.Briefly})
	down.Store(true)
	ctx, cancel := context.WithTimeout(t.Context(), s3test.Briefly)
	defer cancel()
	s3test.WantErr(t, "list with a deadline", s3test.Second(s.List(ctx, s3test.Resource, "")), context.DeadlineExceeded)
	if err := s3test.Second(hasty.List(t.Context(), s3test.Resource, "")); err == nil || !strings.Contains(err.Error(), "SlowDown") {
		t.Errorf("list without one: got %v, want the store's error", err)
	}
}

func TestUnusualAnswersToAWriteAreRetried(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		rejection
		executed bool
	}{
		{rejection{http.StatusBadRequest, "IncompleteBody"}, false},
		{rejection{http.StatusBadRequest, "XAmzContentSHA256Mismatch"}, false},
		{rejection{http.StatusBadRequest, "ClientDisconnect"}, true}, // R2
		{rejection{499, "ClientDisconnected"}, true},                 // MinIO
	} {
		t.Run(c.code, func(t *testing.T) {
			t.Parallel()
			var armed atomic.Bool
			s := s3test.Open(t, s3test.Front(t, s3test.NewFake(t), func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if r.Method != http.MethodPut || !armed.Swap(false) {
					next.ServeHTTP(w, r)
					return
				}
				if c.executed {
					next.ServeHTTP(httptest.NewRecorder(), r)
				}
				s3test.Answer(w, c.status, c.code)
			}), nil)
			s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
			for _, size := range []int{10, 20_000} {
				armed.Store(true)
				s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", s3test.Pattern(size))
				s3test.WantValue(t, s, "k", s3test.Pattern(size))
			}
		})
	}
}

func TestOpenReturnsTheStoresOwnRefusal(t *testing.T) {
	t.Parallel()
	for _, c := range []rejection{
		{http.StatusBadRequest, "ExpiredToken"},
		{http.StatusBadRequest, "AuthorizationHeaderMalformed"},
		{http.StatusBadRequest, "KMS.DisabledException"},
		{http.StatusBadRequest, "InvalidRequest"},
		{http.StatusNotImplemented, "NotImplemented"}, // e.g. for an encryption header
		{http.StatusForbidden, "AccessDenied"},
	} {
		srv := s3test.Rejecting(t, s3test.NewFake(t), func(r *http.Request) (int, string) {
			if r.Method == http.MethodPut {
				return c.status, c.code
			}
			return 0, ""
		})
		_, err := s3compat.Open(t.Context(), srv.Client(), srv.Bucket, nil)
		if text := fmt.Sprint(err); !strings.Contains(text, c.code) || strings.Contains(text, "ListBucket") || errors.Is(err, s3compat.ErrConditionsUnsupported) {
			t.Errorf("%s: got %v, want an error with that code, without ListBucket, and no ErrConditionsUnsupported", c.code, err)
		}
	}
}

func TestOpenRecognisesA400AboutTheCondition(t *testing.T) {
	t.Parallel()
	srv := s3test.Rejecting(t, s3test.NewFake(t), func(r *http.Request) (int, string) {
		if r.Header.Get("If-Match") != "" {
			return http.StatusBadRequest, "InvalidArgument"
		}
		return 0, ""
	})
	s3test.WantErr(t, "open", s3test.Second(s3compat.Open(t.Context(), srv.Client(), srv.Bucket, nil)), s3compat.ErrConditionsUnsupported)
}

// MinIO locks a key, even against readers, before it reads the body of a conditional PUT. Open
// stalls such a PUT on purpose, and must not deadlock on that lock.
func TestOpenDoesNotWaitForItself(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	var locks sync.Map
	srv := s3test.Front(t, s3test.NewFake(t), func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		v, _ := locks.LoadOrStore(r.URL.Path, new(sync.Mutex))
		mu, _ := v.(*sync.Mutex)
		done := httptest.NewRecorder()
		func() {
			mu.Lock()
			defer mu.Unlock()
			next.ServeHTTP(done, r)
		}()
		maps.Copy(w.Header(), done.Header())
		w.WriteHeader(done.Code)
		_, _ = w.Write(done.Body.Bytes())
	})
	ctx, cancel := context.WithTimeout(t.Context(), 3*s3test.Within)
	defer cancel()
	// A short AttemptTimeout would break a deadlock with a retry, and so hide it.
	for range 5 {
		s, err := s3compat.Open(ctx, srv.Client(), srv.Bucket, &s3compat.Options{AttemptTimeout: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	}
}
