package outlive_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/internal/outlive"
)

func TestContextEndsLaterWithTheSameError(t *testing.T) {
	errShutdown := errors.New("shutdown")
	canceledAfter := func(d time.Duration) func(context.Context) (context.Context, context.CancelFunc) {
		return func(parent context.Context) (context.Context, context.CancelFunc) {
			ctx, cancel := context.WithCancelCause(parent)
			time.AfterFunc(d, func() { cancel(errShutdown) })
			return ctx, func() { cancel(nil) }
		}
	}
	timeout := func(d time.Duration) func(context.Context) (context.Context, context.CancelFunc) {
		return func(parent context.Context) (context.Context, context.CancelFunc) {
			return context.WithTimeoutCause(parent, d, errShutdown)
		}
	}
	for name, tc := range map[string]struct {
		limit    func(context.Context) (context.Context, context.CancelFunc)
		isSent   func() bool
		deadline time.Duration // zero for none
		life     time.Duration
	}{
		"canceled":           {limit: canceledAfter(time.Minute), life: 61 * time.Second},
		"canceled when sent": {limit: canceledAfter(time.Minute), isSent: func() bool { return true }, life: 61 * time.Second},
		"canceled unsent":    {limit: canceledAfter(time.Minute), isSent: func() bool { return false }, life: time.Minute},
		"deadline":           {limit: timeout(time.Minute), deadline: 61 * time.Second, life: 61 * time.Second},
		"deadline unsent":    {limit: timeout(time.Minute), isSent: func() bool { return false }, deadline: 61 * time.Second, life: time.Minute},
		"past deadline":      {limit: timeout(-time.Minute), deadline: time.Second, life: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				parent, cancel := tc.limit(t.Context())
				defer cancel()
				ctx, stop := outlive.Context(parent, time.Second, tc.isSent)
				defer stop()
				if got, ok := ctx.Deadline(); ok != (tc.deadline != 0) || (ok && got.Sub(began) != tc.deadline) {
					t.Errorf("got the deadline %v, %t; want one in %v", got, ok, tc.deadline)
				}
				child, cancelChild := context.WithCancel(ctx)
				defer cancelChild()
				<-child.Done()
				if got := time.Since(began); got != tc.life {
					t.Errorf("the context ended after %v, want %v", got, tc.life)
				}
				for _, c := range []context.Context{ctx, child} {
					if !errors.Is(c.Err(), parent.Err()) || !errors.Is(context.Cause(c), errShutdown) {
						t.Errorf("got %v with the cause %v, want %v and %v", c.Err(), context.Cause(c), parent.Err(), errShutdown)
					}
				}
			})
		})
	}
}

func TestContextHasNoCauseDuringTheGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, cancel := context.WithCancel(t.Context())
		ctx, stop := outlive.Context(parent, time.Second, nil)
		defer stop()
		cancel()
		synctest.Wait()
		if ctx.Err() != nil || context.Cause(ctx) != nil {
			t.Errorf("got %v with the cause %v, want neither", ctx.Err(), context.Cause(ctx))
		}
	})
}
