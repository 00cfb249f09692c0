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
)

// Each request of the probe fails in turn, before and after it has taken effect.
func TestOpenSurvivesOneFailureOfAnyRequest(t *testing.T) {
	t.Parallel()
	srv := newFake(t)
	requests := open(t, srv, nil).Report().Requests
	for name, f := range map[string]fault{"500": say500, "500 with effect": do500, "reply lost": doReset} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newProxy(t, srv.url)
			for failing := range requests {
				n := -1
				p.set(func(*request) fault {
					if n++; n == failing {
						return f
					}
					return pass
				})
				s, err := s3compat.Open(t.Context(), srv.via(p.URL).client(), srv.bucket, nil)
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

// outages are answers after which the providers ask for another try.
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
	for _, o := range outages {
		t.Run(fmt.Sprint(o), func(t *testing.T) {
			t.Parallel()
			var until atomic.Pointer[time.Time]
			until.Store(new(time.Time))
			srv := front(t, newFake(t), func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				switch {
				case time.Now().After(*until.Load()):
					next.ServeHTTP(w, r)
				case o.status == 0:
					panic(http.ErrAbortHandler)
				default:
					answer(w, o.status, o.code)
				}
			})
			s, f := open(t, srv, nil), by(alice, 5)
			claim(t, s, f)
			put(t, s, f, "k", pattern(20_000))
			calls := everyCall(t.Context(), s, f)
			if o.status != 0 { // Open gives up quickly on an endpoint that has never answered
				calls["open"] = func() error { return second(s3compat.Open(t.Context(), srv.client(), srv.bucket, nil)) }
			}
			until.Store(new(time.Now().Add(2 * time.Second)))
			var wg sync.WaitGroup
			for name, call := range calls {
				wg.Go(func() { wantErr(t, name, call(), nil) })
			}
			wg.Wait()
		})
	}
}

// everyCall has one call of each kind. The key k has to exist.
func everyCall(ctx context.Context, s *s3compat.Store, f fencedstore.Fence) map[string]func() error {
	other := fencedstore.Fence{Resource: "other", ID: 1, Holder: alice}
	return map[string]func() error{
		"claim":      func() error { return s.Claim(ctx, other) },
		"small put":  func() error { return s.Put(ctx, f, "small", strings.NewReader("v"), nil) },
		"object put": func() error { return s.Put(ctx, f, "object", strings.NewReader(strings.Repeat("v", 20_000)), nil) },
		"list":       func() error { return second(s.List(ctx, resource, "")) },
		"gc":         func() error { return second(s.GC(ctx, f)) },
		"get": func() error {
			o, err := s.Get(ctx, resource, "k", nil)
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
	srv := rejecting(t, newFake(t), func(*http.Request) (int, string) {
		if down.Load() {
			return http.StatusServiceUnavailable, "SlowDown"
		}
		return 0, ""
	})
	s, hasty := open(t, srv, nil), open(t, srv, &s3compat.Options{SettleTimeout: briefly})
	down.Store(true)
	ctx, cancel := context.WithTimeout(t.Context(), briefly)
	defer cancel()
	wantErr(t, "list with a deadline", second(s.List(ctx, resource, "")), context.DeadlineExceeded)
	if err := second(hasty.List(t.Context(), resource, "")); err == nil || !strings.Contains(err.Error(), "SlowDown") {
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
			s := open(t, front(t, newFake(t), func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if r.Method != http.MethodPut || !armed.Swap(false) {
					next.ServeHTTP(w, r)
					return
				}
				if c.executed {
					next.ServeHTTP(httptest.NewRecorder(), r)
				}
				answer(w, c.status, c.code)
			}), nil)
			claim(t, s, by(alice, 5))
			for _, size := range []int{10, 20_000} {
				armed.Store(true)
				put(t, s, by(alice, 5), "k", pattern(size))
				wantValue(t, s, "k", pattern(size))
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
		{http.StatusNotImplemented, "NotImplemented"}, // of an encryption header, for instance
		{http.StatusForbidden, "AccessDenied"},
	} {
		srv := rejecting(t, newFake(t), func(r *http.Request) (int, string) {
			if r.Method == http.MethodPut {
				return c.status, c.code
			}
			return 0, ""
		})
		_, err := s3compat.Open(t.Context(), srv.client(), srv.bucket, nil)
		if text := fmt.Sprint(err); !strings.Contains(text, c.code) || strings.Contains(text, "ListBucket") || errors.Is(err, s3compat.ErrConditionsUnsupported) {
			t.Errorf("%s: got %v", c.code, err)
		}
	}
}

func TestOpenRecognisesA400AboutTheCondition(t *testing.T) {
	t.Parallel()
	srv := rejecting(t, newFake(t), func(r *http.Request) (int, string) {
		if r.Header.Get("If-Match") != "" {
			return http.StatusBadRequest, "InvalidArgument"
		}
		return 0, ""
	})
	wantErr(t, "open", second(s3compat.Open(t.Context(), srv.client(), srv.bucket, nil)), s3compat.ErrConditionsUnsupported)
}

// MinIO locks a key, for readers too, before it reads the body of a conditional PUT.
func TestOpenDoesNotWaitForItself(t *testing.T) {
	t.Parallel()
	var locks sync.Map
	srv := front(t, newFake(t), func(w http.ResponseWriter, r *http.Request, next http.Handler) {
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
	ctx, cancel := context.WithTimeout(t.Context(), 3*within)
	defer cancel()
	for range 5 { // a request that waits for its timeout outlasts ctx
		s, err := s3compat.Open(ctx, srv.client(), srv.bucket, &s3compat.Options{AttemptTimeout: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		claim(t, s, by(alice, 5))
	}
}
