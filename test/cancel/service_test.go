package cancel_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// behindService returns a way that makes the write of w in a handler. The handler then waits for its
// context, and fails.
func behindService(t *testing.T, w *way) *way {
	t.Helper()
	service := httptest.NewServer(httpfence.Require(nil, http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		fences, _ := fencedstore.Tenures(r.Context())
		_ = w.write(r.Context(), fences[0].Fence, r.FormValue("key"))
		<-r.Context().Done()
		rw.WriteHeader(http.StatusInternalServerError)
	})))
	t.Cleanup(service.Close)
	client, err := httpfence.NewClient(service.Client(), service.URL)
	must(t, err)
	remote := *w
	remote.write = func(ctx context.Context, _ fencedstore.Fence, key string) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, service.URL+"?key="+key, http.NoBody)
		if err != nil {
			return err
		}
		resp, err := client.Do(req)
		if err != nil {
			return err
		}
		return errors.Join(errorOf(io.Copy(io.Discard, resp.Body)), resp.Body.Close())
	}
	return &remote
}

func timesOut(held context.Context, _ string) (context.Context, context.CancelFunc) {
	return context.WithTimeout(held, 300*time.Millisecond)
}

// Callers retry after a timeout, so the lock may live only if the handler has written nothing.
func TestTimeoutOfAHandlerEndsTheLockOnlyAfterAWrite(t *testing.T) {
	eachWay(t, func(t *testing.T, w *way) {
		t.Helper()
		w.warmUp(t)
		remote := behindService(t, w)
		r := remote.try(t, timesOut)
		if w.isWritten(r.key) { // a slow machine may not get that far
			wantSpent(t, r)
		}
		if w.block == nil || w.cancelsLate {
			return
		}
		r = remote.try(t, w.whileBlocked)
		if !errors.Is(r.err, fencedstore.ErrUnknownOutcome) || r.lockEnded || w.isWritten(r.key) {
			t.Errorf("got %v, and the lock has ended: %t; want an unknown outcome without a write, under a living lock", r.err, r.lockEnded)
		}
	})
}

// wantWriteNoticed checks that a service notices a write of w whose context cannot end.
func wantWriteNoticed(t *testing.T, w *way) {
	t.Helper()
	w.warmUp(t)
	detached := *w
	detached.write = func(ctx context.Context, f fencedstore.Fence, key string) error {
		return w.write(context.WithoutCancel(ctx), f, key)
	}
	remote := behindService(t, &detached)
	var r result
	testenv.Eventually(t, patience, "a request to reach its handler", func() bool {
		r = remote.try(t, timesOut)
		return w.isWritten(r.key)
	})
	wantSpent(t, r)
}

func TestServiceNoticesAWriteWhoseContextCannotEnd(t *testing.T) {
	eachWay(t, wantWriteNoticed)
}

func TestServiceNoticesAWriteToMemory(t *testing.T) {
	store := memstore.New()
	wantWriteNoticed(t, &way{
		locker: newLocker(t, store),
		write: func(ctx context.Context, f fencedstore.Fence, key string) error {
			return store.Write(ctx, f, key, []byte(key))
		},
		isWritten: func(key string) bool { return errorOf(store.Read(t.Context(), key)) == nil },
	})
}
