package s3compat_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv/slowtest"
)

// narrowLink is an HTTP client whose transfers share 1 Mbit/s, on the clock of a synctest bubble.
type narrowLink struct {
	transport  http.Transport
	transfers  atomic.Int64
	requests   atomic.Int64
	overloaded atomic.Bool // the store answers each request with 503
	stallBody  atomic.Bool // the body of the next answer never arrives
}

func (l *narrowLink) Do(r *http.Request) (*http.Response, error) {
	l.requests.Add(1)
	if err := l.transfer(r.Context(), r.ContentLength); err != nil {
		return nil, err
	}
	if l.overloaded.Load() {
		answer := httptest.NewRecorder()
		http.Error(answer, "<Error><Code>SlowDown</Code></Error>", http.StatusServiceUnavailable)
		return answer.Result(), nil
	}
	answer, body, err := l.forward(r)
	if err != nil {
		return nil, err
	}
	answer.Body = &delayedBody{Reader: bytes.NewReader(body), wait: func() error {
		if l.stallBody.Swap(false) {
			return slowtest.Wait(r.Context(), time.Hour)
		}
		return l.transfer(r.Context(), int64(len(body)))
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

// delayedBody calls wait before its first read.
type delayedBody struct {
	io.Reader

	wait func() error
}

func (b *delayedBody) Read(p []byte) (int, error) {
	if b.wait != nil {
		if err := b.wait(); err != nil {
			return 0, err
		}
		b.wait = nil
	}
	return b.Reader.Read(p)
}

func (*delayedBody) Close() error { return nil }

// onNarrowLink runs test in a synctest bubble. The Store behind put has not yet cached its register
// of 240 KiB.
func onNarrowLink(t *testing.T, test func(t *testing.T, link *narrowLink, put func(context.Context, int) error)) {
	t.Helper()
	srv := s3test.NewFake(t)
	fillInline(t, s3test.Open(t, srv, nil))
	synctest.Test(t, func(t *testing.T) {
		link := &narrowLink{transport: http.Transport{DisableKeepAlives: true}}
		client := s3.New(srv.Client().Options(), func(o *s3.Options) { o.HTTPClient = link })
		s, err := s3compat.Open(t.Context(), client, srv.Bucket, nil)
		if err != nil {
			t.Fatal(err)
		}
		link.requests.Store(0)
		test(t, link, func(ctx context.Context, _ int) error {
			return s3test.Putting(ctx, s, s3test.By(s3test.Alice, 5), "k")()
		})
		<-time.After(time.Hour) // requests can outlive their calls
	})
}

// A download takes two seconds. If another one started every 250 ms, none would finish.
func TestPutsOnANarrowLinkShareASlowDownload(t *testing.T) {
	t.Parallel()
	onNarrowLink(t, func(t *testing.T, _ *narrowLink, put func(context.Context, int) error) {
		t.Helper()
		traffic := slowtest.Traffic{Calls: 150, Interval: 200 * time.Millisecond, Timeout: 8 * time.Second}
		if served := traffic.Run(t, put); served != traffic.Calls {
			t.Errorf("%d of %d calls succeeded, want all", served, traffic.Calls)
		}
	})
}

func TestPutsToAnOverloadedStoreShareTheirRetries(t *testing.T) {
	t.Parallel()
	onNarrowLink(t, func(t *testing.T, link *narrowLink, put func(context.Context, int) error) {
		t.Helper()
		link.overloaded.Store(true)
		traffic := slowtest.Traffic{Calls: 150, Interval: 200 * time.Millisecond, Timeout: 8 * time.Second}
		traffic.Run(t, put)
		if got := link.requests.Load(); got > 2*int64(traffic.Calls) {
			t.Errorf("%d calls sent %d requests, want at most two for each", traffic.Calls, got)
		}
	})
}

// The first call has no deadline, and waits for its body until AttemptTimeout.
func TestDownloadThatStallsInItsBodyStopsNoOtherPut(t *testing.T) {
	t.Parallel()
	onNarrowLink(t, func(t *testing.T, link *narrowLink, put func(context.Context, int) error) {
		t.Helper()
		link.stallBody.Store(true)
		stalled := make(chan error, 1)
		go func() { stalled <- put(t.Context(), 0) }()
		<-time.After(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
		defer cancel()
		s3test.WantErr(t, "the later put", put(ctx, 1), nil)
		s3test.WantErr(t, "the stalled put", <-stalled, nil)
	})
}
