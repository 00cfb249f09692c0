package grpcfence_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	pb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fenced-go/fenced/contrib/grpcfence"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// retryPolicy allows three attempts per call. codes lists the retryable status codes, in JSON.
func retryPolicy(codes string) grpc.DialOption {
	return grpc.WithDefaultServiceConfig(`{"methodConfig": [{"name": [{}], "retryPolicy": {"maxAttempts": 3,
		"initialBackoff": "0.001s", "maxBackoff": "0.001s", "backoffMultiplier": 1, "retryableStatusCodes": [` + codes + `]}}]}`)
}

// retryUnavailable is an interceptor that retries once, ignoring the server's retry pushback.
var retryUnavailable = grpc.WithChainUnaryInterceptor(
	func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if err := next(ctx, method, req, reply, conn, opts...); status.Code(err) != codes.Unavailable {
			return err
		}
		return next(ctx, method, req, reply, conn, opts...)
	})

var unreachable = grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return nil, errors.New("refused") })

// service is a test gRPC service that calls handle for every RPC, and counts the calls.
type service struct {
	pb.UnimplementedTestServiceServer
	handle func(context.Context) error
	runs   atomic.Int32
	addr   string
}

func (s *service) UnaryCall(ctx context.Context, req *pb.SimpleRequest) (*pb.SimpleResponse, error) {
	s.runs.Add(1)
	return &pb.SimpleResponse{Payload: &pb.Payload{Body: make([]byte, req.GetResponseSize())}}, s.handle(ctx)
}

func (s *service) StreamingOutputCall(req *pb.StreamingOutputCallRequest, stream pb.TestService_StreamingOutputCallServer) error {
	s.runs.Add(1)
	for _, p := range req.GetResponseParameters() {
		if err := stream.Send(&pb.StreamingOutputCallResponse{Payload: &pb.Payload{Body: make([]byte, p.GetSize())}}); err != nil {
			return err
		}
	}
	return s.handle(stream.Context())
}

func startService(t *testing.T, opts []grpc.ServerOption, handle func(context.Context) error) *service {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	wantErr(t, err, nil)
	s, server := &service{handle: handle, addr: listener.Addr().String()}, grpc.NewServer(opts...)
	pb.RegisterTestServiceServer(server, s)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return s
}

func dialBare(t *testing.T, addr string, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(addr, append(opts, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	wantErr(t, err, nil)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func dial(t *testing.T, addr string, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	return dialBare(t, addr, append(grpcfence.DialOptions(), opts...)...)
}

func callUnary(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := pb.NewTestServiceClient(conn).UnaryCall(ctx, &pb.SimpleRequest{})
	return err
}

// callStream makes a streaming call, and returns its final error: io.EOF on success.
func callStream(ctx context.Context, conn *grpc.ClientConn) error {
	stream, err := pb.NewTestServiceClient(conn).StreamingOutputCall(ctx, &pb.StreamingOutputCallRequest{})
	if err != nil {
		return err
	}
	_, _ = stream.Recv()
	_, err = stream.Recv() // a finished stream repeats its error
	return err
}

var calls = map[string]func(context.Context, *grpc.ClientConn) error{"unary": callUnary, "stream": callStream}

func fenced(t *testing.T) context.Context {
	t.Helper()
	return fencedstore.NewContext(t.Context(), fence(1))
}

func returning(err error) func(context.Context) error {
	return func(context.Context) error { return err }
}

func failingOnce(first, later error) func(context.Context) error {
	var failed atomic.Bool
	return func(context.Context) error {
		if failed.Swap(true) {
			return later
		}
		return first
	}
}

func TestLostCommitIsNotRetried(t *testing.T) {
	t.Parallel()
	lost := &fencedstore.UnknownOutcomeError{Op: "commit", Fence: fence(1), Err: status.Error(codes.Aborted, "db7 is down")}
	for name, retry := range map[string]grpc.DialOption{
		"policy": retryPolicy(`"UNAVAILABLE"`), "wide policy": retryPolicy(`"UNAVAILABLE", "UNKNOWN"`), "interceptor": retryUnavailable,
	} {
		for kind, call := range calls {
			s := startService(t, grpcfence.ServerOptions(nil), failingOnce(lost, nil))
			err := call(fenced(t), dial(t, s.addr, retry))
			if !errors.Is(err, fencedstore.ErrUnknownOutcome) || s.runs.Load() != 1 || status.Convert(err).Message() != "fence: unknown-outcome" {
				t.Errorf("%s, %s: got %v after %d runs, want ErrUnknownOutcome with the message %q after 1",
					name, kind, err, s.runs.Load(), "fence: unknown-outcome")
			}
		}
	}
}

func TestStatusOfABackendPassesUnchanged(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		code    codes.Code
		backend []grpc.ServerOption
		unknown bool
	}{
		{codes.ResourceExhausted, grpcfence.ServerOptions(nil), false},
		// From a plain gRPC server, this code may mean that the handler succeeded but its response
		// was too large. So the outcome is unknown.
		{codes.ResourceExhausted, nil, true},
		{codes.Internal, grpcfence.ServerOptions(nil), true},
		{codes.Unavailable, grpcfence.ServerOptions(nil), true},
		{codes.NotFound, grpcfence.ServerOptions(nil), false},
	} {
		for kind, call := range calls {
			want, err := status.New(c.code, "over quota").WithDetails(wrapperspb.String("detail"))
			wantErr(t, err, nil)
			backend := startService(t, c.backend, returning(want.Err()))
			conn := dial(t, backend.addr)
			front := startService(t, grpcfence.ServerOptions(nil), func(ctx context.Context) error { return call(ctx, conn) })
			err = call(fenced(t), dial(t, front.addr, retryPolicy(`"UNAVAILABLE"`)))
			if !proto.Equal(status.Convert(err).Proto(), want.Proto()) || backend.runs.Load() != 1 || errors.Is(err, fencedstore.ErrUnknownOutcome) != c.unknown {
				t.Errorf("%v, %s: got %v after %d runs, want unknown %v", c.code, kind, err, backend.runs.Load(), c.unknown)
			}
		}
	}
}

func TestOversizedResponseIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	// The response exceeds the server's size limit in round 1, and the client's in round 2.
	for _, limit := range []int{1 << 10, 1 << 20} {
		s := startService(t, append(grpcfence.ServerOptions(nil), grpc.MaxSendMsgSize(limit)), returning(nil))
		_, err := pb.NewTestServiceClient(dial(t, s.addr)).UnaryCall(fenced(t), &pb.SimpleRequest{ResponseSize: 1 << 12}, grpc.MaxCallRecvMsgSize(1<<11))
		if !errors.Is(err, fencedstore.ErrUnknownOutcome) || status.Code(err) != codes.ResourceExhausted {
			t.Errorf("got %v, want ErrUnknownOutcome with code ResourceExhausted", err)
		}
	}
}

func TestNoRetryIsRefused(t *testing.T) {
	t.Parallel()
	for name, retry := range map[string]grpc.DialOption{"policy": retryPolicy(`"UNAVAILABLE"`), "interceptor": retryUnavailable} {
		for _, refusal := range []error{&fencedstore.StaleError{Fence: fence(1), Newest: 2}, fencedstore.ErrNoFence} {
			s := startService(t, grpcfence.ServerOptions(nil), failingOnce(status.Error(codes.Unavailable, "upstream reset"), refusal))
			err := callUnary(fenced(t), dial(t, s.addr, retry))
			if !errors.Is(err, fencedstore.ErrUnknownOutcome) || errors.Is(err, fencedstore.ErrStale) || errors.Is(err, fencedstore.ErrNoFence) ||
				status.Code(err) != codes.Unknown || s.runs.Load() != 2 {
				t.Errorf("%s: got %v, %v after %d runs; want code Unknown and ErrUnknownOutcome, not ErrStale or ErrNoFence, after 2",
					name, status.Code(err), err, s.runs.Load())
			}
		}
	}
}

func TestCallThatWasNeverSentIsNoUnknownOutcome(t *testing.T) {
	t.Parallel()
	conn := dial(t, "passthrough:///down", retryPolicy(`"UNAVAILABLE"`), unreachable)
	claimer, err := grpcfence.NewClaimer(conn, nil)
	wantErr(t, err, nil)
	for _, err := range []error{callUnary(fenced(t), conn), callStream(fenced(t), conn), claimer.Claim(t.Context(), fence(1))} {
		if status.Code(err) != codes.Unavailable || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("got %v, want code Unavailable and no ErrUnknownOutcome", err)
		}
	}
}

func TestRefusalByAnotherProcessReachesObserve(t *testing.T) {
	t.Parallel()
	f := fencedstore.Fence{Resource: fencedstore.NewHolder(), ID: 5, Holder: "h"}
	var reports atomic.Int32
	defer fencedstore.Observe(fencedstore.Observer{WriteRefused: func(_ context.Context, got fencedstore.Fence, _ error) {
		if got == f {
			reports.Add(1)
		}
	}})()
	s := startService(t, nil, func(ctx context.Context) error {
		_ = grpc.SetTrailer(ctx, metadata.Pairs("fence-error", "reason=stale&id=5&newest=6&resource="+f.Resource))
		return status.Error(codes.FailedPrecondition, "fence: stale")
	})
	for kind, call := range calls {
		wantErr(t, call(fencedstore.NewContext(t.Context(), f), dial(t, s.addr)), fencedstore.ErrStale)
		if got := reports.Swap(0); got != 1 {
			t.Errorf("%s: got %d reports, want 1", kind, got)
		}
	}
}

func TestLargeSetReachesTheHandlerWhole(t *testing.T) {
	t.Parallel()
	set := make([]fencedstore.Tenure, 1000)
	for i := range set {
		set[i].Fence = fencedstore.Fence{Resource: fmt.Sprintf("%036d", i), ID: 1.8e15, Holder: fencedstore.NewHolder()}
	}
	s := startService(t, grpcfence.ServerOptions(nil), func(ctx context.Context) error {
		ctx, err := remote.For(ctx, set[500].Fence.Resource)
		if inner, _ := fencedstore.Tenures(ctx); err != nil || len(inner) != len(set) {
			t.Errorf("got %d fences, %v; want %d and no error", len(inner), err, len(set))
		}
		return &fencedstore.StaleError{Fence: set[500].Fence, Newest: 1.9e15}
	})
	for _, call := range calls {
		wantErr(t, call(fencedstore.WithTenures(t.Context(), set...), dial(t, s.addr)), fencedstore.ErrStale)
	}
}

func TestNilContextIsAnInvalidArgument(t *testing.T) {
	t.Parallel()
	conn := dial(t, startService(t, nil, returning(nil)).addr)
	var none context.Context
	for kind, call := range calls {
		if err := call(none, conn); !errors.Is(err, fencedstore.ErrInvalidArgument) || status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: got %v, want ErrInvalidArgument with code InvalidArgument", kind, err)
		}
	}
}

func TestRefusedCopyOfOneWriteIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	stale := &fencedstore.StaleError{Fence: fence(1), Newest: 6}
	s := startService(t, grpcfence.ServerOptions(nil), failingOnce(&fencedstore.UnknownOutcomeError{Op: "commit", Fence: fence(1), Err: net.ErrClosed}, stale))
	conn, ctx := dial(t, s.addr), remote.OneWrite(fenced(t))
	for range 2 {
		if err := callUnary(ctx, conn); !errors.Is(err, fencedstore.ErrUnknownOutcome) || errors.Is(err, fencedstore.ErrStale) {
			t.Errorf("got %v, want only ErrUnknownOutcome", err)
		}
	}
	wantErr(t, callUnary(fenced(t), conn), fencedstore.ErrStale)
}
