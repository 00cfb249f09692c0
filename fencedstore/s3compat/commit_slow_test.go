package s3compat_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv/slowtest"
)

// fault is what happens to one request.
type fault int

const (
	healthy fault = iota
	overload
	stallAnswer
	stallBody
)

// overloadedResource gets status 503 for each request.
const overloadedResource = "overloaded"

// narrowLink is an HTTP client whose transfers share 1 Mbit/s, on the clock of a synctest bubble.
type narrowLink struct {
	transport  http.Transport
	transfers  atomic.Int64
	requests   atomic.Int64
	overloaded atomic.Bool // the store answers each request with 503
	faults     chan fault  // for the next requests
}

func (l *narrowLink) Do(r *http.Request) (*http.Response, error) {
	l.requests.Add(1)
	if err := l.transfer(r.Context(), r.ContentLength); err != nil {
		return nil, err
	}
	next := healthy
	select {
	case next = <-l.faults:
	default:
	}
	if next == stallAnswer {
		return nil, slowtest.Wait(r.Context(), time.Hour)
	}
	if next == overload || l.overloaded.Load() || strings.Contains(r.URL.Path, overloadedResource) {
		answer := httptest.NewRecorder()
		http.Error(answer, "<Error><Code>SlowDown</Code></Error>", http.StatusServiceUnavailable)
		return answer.Result(), nil
	}
	answer, body, err := l.forward(r)
	if err != nil {
		return nil, err
	}
	answer.Body = slowBody{bytes.NewBuffer(body), func(size int64) error {
		if next == stallBody {
			return slowtest.Wait(r.Context(), time.Hour)
		}
		return l.transfer(r.Context(), size)
	}}
	return answer, nil
}

// forward sends r to the real server. It buffers both bodies, because the bubble's clock stands
// still while a connection is open.
func (l *narrowLink) forward(r *http.Request) (answer *http.Response, body []byte, err error) {
	if r.ContentLength > 0 {
		if body, err = io.ReadAll(r.Body); err != nil {
			return nil, nil, err
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
	}
	if answer, err = l.transport.RoundTrip(r); err != nil {
		return nil, nil, err
	}
	defer func() { _ = answer.Body.Close() }()
	body, err = io.ReadAll(answer.Body)
	return answer, body, err
}

// transfer waits until size bytes have crossed the link.
func (l *narrowLink) transfer(ctx context.Context, size int64) error {
	const tick, bytesPerTick = 10 * time.Millisecond, 1250
	l.transfers.Add(1)
	defer l.transfers.Add(-1)
	for ; size > 0; size -= bytesPerTick / l.transfers.Load() {
		if err := slowtest.Wait(ctx, tick); err != nil {
			return err
		}
	}
	return nil
}

// slowBody delivers its data in pieces of the size of a TLS record, and calls wait for each.
type slowBody struct {
	data *bytes.Buffer
	wait func(size int64) error
}

func (b slowBody) Read(p []byte) (int, error) {
	size := min(len(p), 16<<10)
	n, err := b.data.Read(p[:size])
	if err != nil {
		return 0, err
	}
	return n, b.wait(int64(n))
}

func (slowBody) Close() error { return nil }

// onNarrowLink runs test in a synctest bubble. The Store has not yet cached its register
// of 240 KiB.
func onNarrowLink(t *testing.T, test func(t *testing.T, link *narrowLink, s *s3compat.Store)) {
	t.Helper()
	srv := s3test.NewFake(t)
	fillInline(t, s3test.Open(t, srv, nil))
	synctest.Test(t, func(t *testing.T) {
		link := &narrowLink{transport: http.Transport{DisableKeepAlives: true}, faults: make(chan fault, 2)}
		client := s3.New(srv.Client().Options(), func(o *s3.Options) { o.HTTPClient = link })
		s, err := s3compat.Open(t.Context(), client, srv.Bucket, nil)
		if err != nil {
			t.Fatal(err)
		}
		link.requests.Store(0)
		test(t, link, s)
		<-time.After(time.Hour) // requests can outlive their calls
	})
}

func putOn(s *s3compat.Store) func(context.Context, int) error {
	return func(ctx context.Context, _ int) error {
		return s3test.Putting(ctx, s, s3test.By(s3test.Alice, 5), "k")()
	}
}

// A download takes two seconds. If another one started every 250 ms, none would finish.
func TestPutsOnANarrowLinkShareASlowDownload(t *testing.T) {
	t.Parallel()
	onNarrowLink(t, func(t *testing.T, _ *narrowLink, s *s3compat.Store) {
		t.Helper()
		traffic := slowtest.Traffic{Calls: 150, Interval: 200 * time.Millisecond, Timeout: 8 * time.Second}
		if served := traffic.Run(t, putOn(s)); served != traffic.Calls {
			t.Errorf("%d of %d calls succeeded, want all", served, traffic.Calls)
		}
	})
}

func TestPutsToAnOverloadedStoreShareTheirRetries(t *testing.T) {
	t.Parallel()
	onNarrowLink(t, func(t *testing.T, link *narrowLink, s *s3compat.Store) {
		t.Helper()
		link.overloaded.Store(true)
		traffic := slowtest.Traffic{Calls: 150, Interval: 200 * time.Millisecond, Timeout: 8 * time.Second}
		traffic.Run(t, putOn(s))
		if got := link.requests.Load(); got > 2*int64(traffic.Calls) {
			t.Errorf("%d calls sent %d requests, want at most two for each", traffic.Calls, got)
		}
	})
}

// The first call has no deadline, and waits until AttemptTimeout. The retries of another
// resource's call must not hide that the first call's download is stuck.
func TestStuckDownloadBesideABusyCallStopsNoOtherPut(t *testing.T) {
	t.Parallel()
	for name, faults := range map[string][]fault{
		"no answer":             {stallAnswer},
		"no body":               {stallBody},
		"no answer after a 503": {overload, stallAnswer},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onNarrowLink(t, func(t *testing.T, link *narrowLink, s *s3compat.Store) {
				t.Helper()
				for _, f := range faults {
					link.faults <- f
				}
				stuck := make(chan error, 1)
				go func() { stuck <- putOn(s)(t.Context(), 0) }()
				<-time.After(100 * time.Millisecond)
				ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
				defer cancel()
				go func() { _, _ = s.List(ctx, overloadedResource, "") }()
				s3test.WantErr(t, "the later put", putOn(s)(ctx, 1), nil)
				s3test.WantErr(t, "the stuck put", <-stuck, nil)
			})
		})
	}
}
