package grpcfence_test

import (
	"cmp"
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/fenced-go/fenced/contrib/grpcfence"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// These tests are not parallel. A lost write that lacks a call's context keeps every running call with
// its holder from being settled.

func wantFenceUsable(ctx context.Context, t *testing.T, want bool) {
	t.Helper()
	if err := fencedstore.CheckSpent(ctx, fence(1)); (err == nil) != want {
		t.Errorf("got %v for the next call, want the fence to be usable: %t", err, want)
	}
}

func TestFailureSpendsTheFenceOnlyIfTheCallCanWriteLate(t *testing.T) {
	badItem := errors.New("bad item")
	down := status.Error(codes.Unavailable, "down")
	takeAndReturn := func(err error) func(context.Context) error {
		return func(ctx context.Context) error {
			_, _ = fencedstore.FromContext(ctx)
			return err
		}
	}
	failWith := func(err error) func(context.Context) error { return func(context.Context) error { return err } }
	loseAndReturn := func(err error) func(context.Context) error {
		return func(ctx context.Context) error {
			_ = fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Op: "write", Fence: fence(1)})
			return err
		}
	}
	for name, c := range map[string]struct {
		handle     func(context.Context) error
		keepsFence bool
	}{
		"a plain error": {handle: failWith(badItem), keepsFence: true},
		"Internal":      {handle: failWith(status.Error(codes.Internal, "bad item")), keepsFence: true},
		"Unavailable":   {handle: failWith(down), keepsFence: true},
		"a timeout":     {handle: failWith(context.DeadlineExceeded), keepsFence: true},
		"Unavailable after remote.For": {keepsFence: true, handle: func(ctx context.Context) error {
			_, err := remote.For(ctx, "billing")
			return cmp.Or(err, down)
		}},
		"an error with a fence that no store has seen": {handle: takeAndReturn(badItem), keepsFence: true},

		"Unavailable with a fence that no store has seen": {handle: takeAndReturn(down)},
		"a timeout with a fence that no store has seen":   {handle: takeAndReturn(context.DeadlineExceeded)},
		"Unavailable after a lost write":                  {handle: loseAndReturn(down)},
		"an error after a lost write":                     {handle: loseAndReturn(badItem)},
		"Aborted after a lost write":                      {handle: loseAndReturn(status.Error(codes.Aborted, "try again"))},
		"a success after a lost write":                    {handle: loseAndReturn(nil)},
		"an error after a write on another goroutine": {handle: func(ctx context.Context) error {
			began := make(chan error)
			go func() { began <- fencedstore.CheckSpent(ctx, fence(1)) }()
			return errors.Join(<-began, badItem)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			conn := dial(t, startService(t, grpcfence.ServerOptions(nil), c.handle).addr)
			for _, call := range []func(context.Context, *grpc.ClientConn) error{callUnary, callStream} {
				ctx := fenced(t)
				wantErr(t, call(ctx, conn), fencedstore.ErrUnknownOutcome)
				wantFenceUsable(ctx, t, c.keepsFence)
			}
		})
	}
}

func TestRecoveredPanicKeepsTheFence(t *testing.T) {
	recovery := grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (_ any, err error) {
		defer func() { err = status.Errorf(codes.Internal, "%v", recover()) }()
		return next(ctx, req)
	})
	s := startService(t, append(grpcfence.ServerOptions(nil), recovery), func(context.Context) error { panic("bad item") })
	ctx := fenced(t)
	wantErr(t, callUnary(ctx, dial(t, s.addr)), fencedstore.ErrUnknownOutcome)
	wantFenceUsable(ctx, t, true)
}

// The last attempt's proof says nothing of the first attempt.
func TestFailureOfARetrySpendsTheFence(t *testing.T) {
	for name, retry := range map[string]grpc.DialOption{"a policy": retryPolicy(`"UNAVAILABLE"`), "an interceptor": retryUnavailable} {
		t.Run(name, func(t *testing.T) {
			results := make(chan error, 2)
			results <- status.Error(codes.Unavailable, "lost")
			results <- errors.New("bad item")
			s := startService(t, grpcfence.ServerOptions(nil), func(context.Context) error { return <-results })
			ctx := fenced(t)
			wantErr(t, callUnary(ctx, dial(t, s.addr, retry)), fencedstore.ErrUnknownOutcome)
			wantFenceUsable(ctx, t, false)
		})
	}
}

func TestFailedHealthCheckKeepsTheFence(t *testing.T) {
	down := grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error { return status.Error(codes.Unavailable, "down") })
	s := startService(t, []grpc.ServerOption{down}, nil)
	ctx := fenced(t)
	_, err := healthpb.NewHealthClient(dial(t, s.addr)).Check(ctx, &healthpb.HealthCheckRequest{})
	if status.Code(err) != codes.Unavailable || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want a plain Unavailable", err)
	}
	wantFenceUsable(ctx, t, true)
}
