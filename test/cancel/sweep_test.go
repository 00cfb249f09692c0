package cancel_test

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"time"
)

// atRequest returns a limit that ends while the n-th request of the write is on its way. With a timeout
// it waits for the deadline there, and otherwise it cancels. reached tells whether there was such a
// request.
func (w *way) atRequest(n int32, timeout time.Duration) (limit limitFunc, reached func() bool) {
	var requests atomic.Int32
	limit = func(held context.Context, _ string) (context.Context, context.CancelFunc) {
		ctx, cancel := context.WithCancel(held)
		end := cancel
		if timeout > 0 {
			ctx, end = context.WithTimeout(ctx, timeout)
		}
		w.proxy.OnRequest(func([]byte) {
			if requests.Add(1) != n {
				return
			}
			if timeout == 0 {
				cancel()
			}
			<-ctx.Done()
			hold()
		})
		return ctx, func() {
			w.proxy.OnRequest(nil)
			end()
			cancel()
		}
	}
	return limit, func() bool { return requests.Load() >= n }
}

func TestContextThatEndsAtAnyRequestEndsNoLock(t *testing.T) {
	eachWay(t, func(t *testing.T, w *way) {
		t.Helper()
		for _, timeout := range []time.Duration{0, 200 * time.Millisecond} {
			for n := int32(1); ; n++ {
				w.warmUp(t)
				limit, reached := w.atRequest(n, timeout)
				r := w.try(t, limit)
				w.wantTrue(t, r)
				if t.Failed() {
					t.Fatalf("that was request %d, with the timeout %v", n, timeout)
				}
				if !reached() {
					break
				}
			}
		}
	})
}

// whileBlocked returns a limit whose deadline ends while the write waits for another transaction.
func (w *way) whileBlocked(held context.Context, key string) (context.Context, context.CancelFunc) {
	unblock := w.block(key)
	ctx, cancel := context.WithTimeout(held, 200*time.Millisecond)
	return ctx, func() {
		cancel()
		unblock()
	}
}

func TestDeadlineOfABlockedWriteEndsNoLock(t *testing.T) {
	eachWay(t, func(t *testing.T, w *way) {
		t.Helper()
		w.warmUp(t)
		if w.block == nil {
			return
		}
		r := w.try(t, w.whileBlocked)
		if !errors.Is(r.err, context.DeadlineExceeded) && !errors.Is(r.err, os.ErrDeadlineExceeded) { // pgdriver's
			t.Errorf("got %v, want context.DeadlineExceeded", r.err)
		}
		w.wantTrue(t, r)
	})
}

func TestWriteWhoseContextHasEndedIsNotSent(t *testing.T) {
	eachWay(t, func(t *testing.T, w *way) {
		t.Helper()
		r := w.try(t, func(held context.Context, _ string) (context.Context, context.CancelFunc) {
			ctx, cancel := context.WithCancel(held)
			cancel()
			return ctx, cancel
		})
		w.wantUnsent(t, r)
	})
}

func (w *way) wantUnsent(t *testing.T, r result) {
	t.Helper()
	if !errors.Is(r.err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", r.err)
	}
	w.wantTrue(t, r)
}
