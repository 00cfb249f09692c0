package cancel_test

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

func TestPutThatIsStillDialingIsNotSentLater(t *testing.T) {
	t.Parallel()
	var onDial atomic.Pointer[context.CancelFunc]
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		if cancel := onDial.Swap(nil); cancel != nil {
			(*cancel)()
			<-time.After(700 * time.Millisecond) // within the grace
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}}
	w := onS3(t, transport, put)
	r := w.try(t, func(held context.Context, _ string) (context.Context, context.CancelFunc) {
		ctx, cancel := context.WithCancel(held)
		onDial.Store(&cancel)
		return ctx, cancel
	})
	w.wantUnsent(t, r)
}

// The write queues behind the commit of another key. Its context ends either during that commit, or
// during its own.
func TestPutInASharedCommit(t *testing.T) {
	for name, isSent := range map[string]bool{"queued": false, "sent": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var w *way
			w = onS3(t, &http.Transport{}, func(ctx context.Context, store *s3compat.Store, f fencedstore.Fence, key string) error {
				own, cancel := context.WithCancel(ctx)
				defer cancel()
				inFlight := make(chan struct{})
				var commits atomic.Int32
				w.proxy.OnRequest(func(request []byte) {
					if !bytes.HasPrefix(request, []byte("PUT ")) {
						return
					}
					isOther := commits.Add(1) == 1
					if isOther {
						close(inFlight)
						hold()
					}
					if isOther != isSent {
						cancel()
						hold()
					}
				})
				awaitOther := start(t, func() error { return put(ctx, store, f, "other") })
				<-inFlight
				err := put(own, store, f, key)
				must(t, awaitOther())
				return err
			})
			r := w.try(t, unlimited)
			r.ctxErr = context.Canceled
			if isSent {
				must(t, r.err)
				w.wantTrue(t, r)
			} else {
				w.wantUnsent(t, r)
			}
		})
	}
}

func TestCanceledWriteToASilentS3Returns(t *testing.T) {
	t.Parallel()
	w := onS3(t, &http.Transport{}, put)
	w.warmUp(t)
	var canceled atomic.Pointer[time.Time]
	r := w.try(t, func(held context.Context, _ string) (context.Context, context.CancelFunc) {
		ctx, cancel := context.WithCancel(held)
		w.proxy.OnRequest(func([]byte) {
			w.proxy.Cut()
			canceled.CompareAndSwap(nil, new(time.Now()))
			cancel()
		})
		return ctx, cancel
	})
	wantSpent(t, r)
	if late := time.Since(*canceled.Load()); late > 5*time.Second {
		t.Errorf("the call has returned %v after its context, want the manual's 5 s at most", late)
	}
}
