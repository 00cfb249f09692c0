package grpcfence_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	pb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/fenced-go/fenced/contrib/grpcfence"
	"github.com/fenced-go/fenced/fencedstore"
)

// These tests are not parallel, for the reason in settle_test.go.

const (
	patience = 100 * time.Millisecond
	grace    = time.Second
)

var bothEnds = []codes.Code{codes.Canceled, codes.DeadlineExceeded}

// elapse waits on the fake clock of testing/synctest.
func elapse(d time.Duration) { time.Sleep(d) } //nolint:forbidigo // the clock is fake

// eachEnd runs test on a fake clock, with a fenced context that ends after patience.
func eachEnd(t *testing.T, test func(ctx context.Context, t *testing.T, end codes.Code), ends ...codes.Code) {
	t.Helper()
	for _, end := range ends {
		t.Run(end.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(fenced(t))
				defer cancel()
				if end == codes.Canceled {
					time.AfterFunc(patience, cancel)
				} else {
					ctx, cancel = context.WithTimeout(ctx, patience)
					defer cancel()
				}
				test(ctx, t, end)
			})
		})
	}
}

// dialInMemory serves handle, and returns a connection that takes dialTime to become ready.
func dialInMemory(t *testing.T, dialTime time.Duration, handle func(context.Context) error, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	listener := bufconn.Listen(1 << 16)
	server := grpc.NewServer(grpcfence.ServerOptions(nil)...)
	pb.RegisterTestServiceServer(server, &service{handle: handle})
	go func() { _ = server.Serve(listener) }()
	conn := dial(t, "passthrough:///service", append(opts, grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		elapse(dialTime)
		return listener.DialContext(ctx)
	}))...)
	t.Cleanup(func() {
		elapse(time.Minute) // lets dials and handlers end
		server.Stop()
	})
	return conn
}

func sleeping(d time.Duration) func(context.Context) error {
	return func(context.Context) error {
		elapse(d)
		return nil
	}
}

func wantEnd(t *testing.T, err error, code codes.Code, isUnknown bool) {
	t.Helper()
	if status.Code(err) != code || errors.Is(err, fencedstore.ErrUnknownOutcome) != isUnknown {
		t.Errorf("got %v, want %v, and an unknown outcome: %t", err, code, isUnknown)
	}
}

func TestSentCallOutlivesItsContext(t *testing.T) {
	eachEnd(t, func(ctx context.Context, t *testing.T, _ codes.Code) { //nolint:thelper // it is the test
		wantErr(t, callUnary(ctx, dialInMemory(t, 0, sleeping(2*patience))), nil)
		wantFenceUsable(ctx, t, true)
	}, bothEnds...)
}

func TestCallToASilentServiceEndsAfterTheGrace(t *testing.T) {
	eachEnd(t, func(ctx context.Context, t *testing.T, end codes.Code) { //nolint:thelper // it is the test
		began := time.Now()
		wantEnd(t, callUnary(ctx, dialInMemory(t, 0, sleeping(10*grace))), end, true)
		if took := time.Since(began); took != patience+grace {
			t.Errorf("the call took %v, want %v", took, patience+grace)
		}
		wantFenceUsable(ctx, t, false)
	}, bothEnds...)
}

func TestCallThatIsNotSentBeforeItsContextEndsIsNeverSent(t *testing.T) {
	// This interceptor keeps the context alive for gRPC, as it is for a moment after the caller's has ended.
	outlast := grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		return next(context.WithoutCancel(ctx), method, req, reply, conn, opts...)
	})
	for name, c := range map[string]struct {
		pause, dialTime, want time.Duration
		opts                  []grpc.DialOption
	}{
		"an ended context":        {pause: 2 * patience, want: 2 * patience},
		"a slow dial":             {dialTime: 2 * patience, want: patience},
		"a dial that just misses": {dialTime: 2 * patience, want: 2 * patience, opts: []grpc.DialOption{outlast}},
	} {
		t.Run(name, func(t *testing.T) {
			eachEnd(t, func(ctx context.Context, t *testing.T, end codes.Code) { //nolint:thelper // it is the test
				conn := dialInMemory(t, c.dialTime, func(context.Context) error {
					t.Error("the call was sent")
					return nil
				}, c.opts...)
				began := time.Now()
				elapse(c.pause)
				wantEnd(t, callUnary(ctx, conn), end, false)
				if took := time.Since(began); took != c.want {
					t.Errorf("the call ended after %v, want %v", took, c.want)
				}
				wantFenceUsable(ctx, t, true)
			}, bothEnds...)
		})
	}
}

func TestCallIsNotRetriedDuringItsGrace(t *testing.T) {
	for name, retry := range map[string]grpc.DialOption{"a policy": retryPolicy(`"UNAVAILABLE"`), "an interceptor": retryUnavailable} {
		t.Run(name, func(t *testing.T) {
			eachEnd(t, func(ctx context.Context, t *testing.T, end codes.Code) { //nolint:thelper // it is the test
				conn := dialInMemory(t, 0, func(context.Context) error {
					if ctx.Err() != nil {
						t.Error("the call was sent again")
					}
					elapse(2 * patience)
					_ = fencedstore.ReportWrite(t.Context(), &fencedstore.UnknownOutcomeError{Op: "write", Fence: fence(1)})
					return status.Error(codes.Unavailable, "lost")
				}, retry)
				wantEnd(t, callUnary(ctx, conn), end, true)
				wantFenceUsable(ctx, t, false)
			}, bothEnds...)
		})
	}
}

func TestStreamGetsNoGrace(t *testing.T) {
	eachEnd(t, func(ctx context.Context, t *testing.T, end codes.Code) { //nolint:thelper // it is the test
		wantEnd(t, callStream(ctx, dialInMemory(t, 0, sleeping(2*patience))), end, true)
	}, bothEnds...)
}

func TestCallWithoutFencesGetsNoGrace(t *testing.T) {
	eachEnd(t, func(ctx context.Context, t *testing.T, end codes.Code) { //nolint:thelper // it is the test
		wantEnd(t, callUnary(fencedstore.WithoutFences(ctx), dialInMemory(t, 2*patience, nil)), end, false)
	}, bothEnds...)
}

func TestHandlerThatStopsAtTheDeadlineIsNoSuccess(t *testing.T) {
	for name, c := range map[string]struct {
		result                 error
		code                   codes.Code
		takesFence, keepsFence bool
	}{
		"it fails":                              {result: context.DeadlineExceeded, code: codes.DeadlineExceeded, keepsFence: true},
		"it blames its caller":                  {result: status.Error(codes.NotFound, "no item"), code: codes.DeadlineExceeded, keepsFence: true},
		"it just returns":                       {code: codes.DeadlineExceeded, keepsFence: true},
		"it has a fence that no store has seen": {result: errors.New("cut"), code: codes.Unknown, takesFence: true},
	} {
		t.Run(name, func(t *testing.T) {
			eachEnd(t, func(ctx context.Context, t *testing.T, _ codes.Code) { //nolint:thelper // it is the test
				conn := dialInMemory(t, 0, func(ctx context.Context) error {
					if c.takesFence {
						_, _ = fencedstore.FromContext(ctx)
					}
					<-ctx.Done()
					return c.result
				})
				wantEnd(t, callUnary(ctx, conn), c.code, true)
				wantFenceUsable(ctx, t, c.keepsFence)
			}, codes.DeadlineExceeded)
		})
	}
}

// Callers retry after a timeout, and take NotFound as final.
func TestAnswerAfterTheDeadlineLeadsToNoSecondWrite(t *testing.T) {
	for name, c := range map[string]struct {
		result error
		code   codes.Code
	}{
		"a success":                {code: codes.OK},
		"a failed look-up":         {result: status.Error(codes.NotFound, "no item"), code: codes.DeadlineExceeded},
		"a failure of a next step": {result: errors.New("cut"), code: codes.Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			eachEnd(t, func(ctx context.Context, t *testing.T, _ codes.Code) { //nolint:thelper // it is the test
				conn := dialInMemory(t, 0, func(ctx context.Context) error {
					<-ctx.Done()
					_ = fencedstore.ReportWrite(ctx, nil) // a store's write can succeed in its grace
					return c.result
				})
				wantEnd(t, callUnary(ctx, conn), c.code, c.result != nil)
				wantFenceUsable(ctx, t, c.result == nil)
			}, codes.DeadlineExceeded)
		})
	}
}
