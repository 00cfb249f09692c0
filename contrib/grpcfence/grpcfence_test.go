package grpcfence_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	pb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/fenced-go/fenced/contrib/grpcfence"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
	"github.com/fenced-go/fenced/fencedstore/storetest"
	"github.com/fenced-go/fenced/internal/testenv/reusetest"
)

func fence(id int64) fencedstore.Fence {
	return fencedstore.Fence{Resource: "billing", ID: id, Holder: "h"}
}

func wantErr(tb testing.TB, got, want error) {
	tb.Helper()
	if !errors.Is(got, want) {
		tb.Fatalf("got %v, want %v", got, want)
	}
}

type entry struct {
	Key   string
	Value []byte
}

func payload(key string, value []byte) *pb.Payload {
	body, _ := json.Marshal(entry{key, value})
	return &pb.Payload{Body: body}
}

// replica bundles a gRPC server that writes to a store, and a client of that server.
type replica struct {
	ledger
	*grpcfence.Claimer
	conn   *grpc.ClientConn
	client pb.TestServiceClient
	// If lost is set, the server calls it after the next unary handler, and drops that reply.
	lost atomic.Pointer[func()]
}

func newReplica(tb testing.TB, store fencedstore.Store, dial ...grpc.DialOption) *replica {
	tb.Helper()
	if other, ok := store.(*replica); ok {
		store = other.store
	}
	p, opts := &replica{store: store}, &remote.Options{MaxID: func() int64 { return math.MaxInt64 }}
	isFenced := func(method string) bool { return method != pb.TestService_UnimplementedCall_FullMethodName }
	server := grpc.NewServer(append(grpcfence.ServerOptions(isFenced), grpc.UnaryInterceptor(p.loseReply))...)
	pb.RegisterTestServiceServer(server, p)
	healthpb.RegisterHealthServer(server, health.NewServer())
	wantErr(tb, grpcfence.RegisterClaimService(server, []fencedstore.Claimer{store}, opts, func(_ context.Context, resource string) error {
		return map[string]error{"private": errors.New("no")}[resource]
	}), nil)
	listener, err := new(net.ListenConfig).Listen(tb.Context(), "tcp", "127.0.0.1:0")
	wantErr(tb, err, nil)
	go func() { _ = server.Serve(listener) }()
	dial = append(dial, grpc.WithTransportCredentials(insecure.NewCredentials()))
	p.conn, err = grpc.NewClient(listener.Addr().String(), append(grpcfence.DialOptions(), dial...)...)
	wantErr(tb, err, nil)
	tb.Cleanup(func() { _ = p.conn.Close(); server.Stop() })
	p.client = pb.NewTestServiceClient(p.conn)
	p.Claimer, err = grpcfence.NewClaimer(p.conn, opts)
	wantErr(tb, err, nil)
	return p
}

func (p *replica) loseReply(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	resp, err := next(ctx, req)
	if lost := p.lost.Swap(nil); lost != nil {
		(*lost)()
		return nil, status.Error(codes.Unavailable, "upstream reset")
	}
	return resp, err
}

func (p *replica) apply(ctx context.Context, payload *pb.Payload) error {
	var e entry
	if err := json.Unmarshal(payload.GetBody(), &e); err != nil {
		return status.Error(codes.OutOfRange, "the handler ran")
	}
	f, _ := fencedstore.FromContext(ctx)
	return p.store.Write(ctx, f, e.Key, e.Value)
}

func (p *replica) UnaryCall(ctx context.Context, req *pb.SimpleRequest) (*pb.SimpleResponse, error) {
	return &pb.SimpleResponse{}, p.apply(ctx, req.GetPayload())
}

func (p *replica) FullDuplexCall(stream pb.TestService_FullDuplexCallServer) error {
	for {
		req, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err := errors.Join(err, p.apply(stream.Context(), req.GetPayload())); err != nil {
			return err
		}
		_ = stream.Send(&pb.StreamingOutputCallResponse{})
	}
}

func (p *replica) Write(ctx context.Context, f fencedstore.Fence, key string, value []byte) error {
	if ctx != nil {
		ctx = fencedstore.NewContext(ctx, f)
	}
	_, err := p.client.UnaryCall(ctx, &pb.SimpleRequest{Payload: payload(key, value)})
	return err
}

func (p *replica) Read(ctx context.Context, key string) ([]byte, error) {
	return p.store.Read(ctx, key)
}

func TestConformance(t *testing.T) {
	t.Parallel()
	h := storetest.Harness{
		Reports:    true,
		NilContext: true,
		Skip:       map[string]string{"forgotten-holders-stay-refused": "the marks are in the service's store, which forgets them"},
		Parallel:   true,
		New:        func(tb testing.TB) fencedstore.Store { tb.Helper(); return newReplica(tb, memstore.New()) },
		Reopen:     func(tb testing.TB, s fencedstore.Store) fencedstore.Store { tb.Helper(); return newReplica(tb, s) },
		LoseReply: func(tb testing.TB, s fencedstore.Store) fencedstore.Store {
			tb.Helper()
			p := newReplica(tb, s)
			p.lost.Store(new(func() {}))
			return p
		},
		Interrupt: func(tb testing.TB, s fencedstore.Store, meanwhile func()) fencedstore.Store {
			tb.Helper()
			p := newReplica(tb, s, retryPolicy(`"UNAVAILABLE"`))
			p.lost.Store(&meanwhile)
			return p
		},
		// The suite only needs writes that certainly fail, so an unreachable service stands in for
		// a read-only one.
		ReadOnly: func(tb testing.TB, s fencedstore.Store) (fencedstore.Store, func()) {
			tb.Helper()
			return newReplica(tb, s, unreachable), func() {}
		},
		Check: func(tb testing.TB, unsafe bool) error {
			tb.Helper()
			var dial []grpc.DialOption
			if unsafe {
				dial = append(dial, seemsDistant)
			}
			findings, err := newReplica(tb, memstore.New(), dial...).CheckDurability(tb.Context())
			wantErr(tb, err, nil)
			if len(findings) > 0 {
				return errors.New(findings[0].Text)
			}
			return nil
		},
	}
	storetest.Run(t, h)
	reusetest.Run(t, h)
}

func TestOpenStreamIsRefusedAfterANewerClaim(t *testing.T) {
	t.Parallel()
	p, ctx := newReplica(t, memstore.New()), t.Context()
	open := func(f fencedstore.Fence) pb.TestService_FullDuplexCallClient {
		stream, err := p.client.FullDuplexCall(fencedstore.NewContext(ctx, f))
		wantErr(t, errors.Join(err, p.Claim(ctx, f)), nil)
		return stream
	}
	write := func(stream pb.TestService_FullDuplexCallClient, value string) error {
		wantErr(t, stream.Send(&pb.StreamingOutputCallRequest{Payload: payload("k", []byte(value))}), nil)
		_, err := stream.Recv()
		return err
	}
	older := open(fence(1))
	wantErr(t, write(older, "first"), nil)
	newer := open(fence(2))
	wantErr(t, write(newer, "second"), nil)
	wantErr(t, write(older, "stale"), fencedstore.ErrStale)
	wantErr(t, newer.CloseSend(), nil)
	_, end := newer.Recv()
	if got, _ := p.Read(ctx, "k"); string(got) != "second" || end != io.EOF { //nolint:errorlint // callers compare with ==
		t.Errorf("got %q, and at the end %v; want %q and io.EOF", got, end, "second")
	}
}

func TestBadFencesDoNotReachTheHandler(t *testing.T) {
	t.Parallel()
	p := newReplica(t, memstore.New())
	for _, values := range [][]string{nil, {"1"}, {"1:h:r", "2:h:r"}, {"1:h:r,2:h:r"}, {strings.Repeat("1", remote.MaxHeader+1)}} {
		ctx := metadata.NewOutgoingContext(t.Context(), metadata.MD{"fence": values})
		stream, err := p.client.FullDuplexCall(ctx)
		wantErr(t, err, nil)
		_ = stream.CloseSend()
		_, streamErr := stream.Recv()
		_, unaryErr := p.client.UnaryCall(ctx, &pb.SimpleRequest{})
		if status.Code(streamErr) != codes.InvalidArgument || status.Code(unaryErr) != codes.InvalidArgument {
			t.Errorf("%.20q: got %v and %v, want code InvalidArgument from the stream and the unary call", values, streamErr, unaryErr)
		}
		// If ctx has a fence, the client sends it instead of the bad metadata. The call then
		// reaches the handler, which returns OutOfRange.
		_, err = p.client.UnaryCall(fencedstore.NewContext(ctx, fence(1)), &pb.SimpleRequest{})
		if status.Code(err) != codes.OutOfRange || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("got %v, want code OutOfRange and no ErrUnknownOutcome", err)
		}
	}
}

func TestUnfencedMethodsNeedNoFence(t *testing.T) {
	t.Parallel()
	p := newReplica(t, memstore.New())
	_, err := healthpb.NewHealthClient(p.conn).Check(t.Context(), &healthpb.HealthCheckRequest{})
	wantErr(t, err, nil)
	if _, err := p.client.UnimplementedCall(t.Context(), &pb.Empty{}); status.Code(err) != codes.Unimplemented {
		t.Errorf("got %v, want code Unimplemented", err)
	}
}

func TestOtherResourcesAreRefused(t *testing.T) {
	t.Parallel()
	p, f := newReplica(t, memstore.New()), fencedstore.Fence{Resource: "private", ID: 1, Holder: "h"}
	wantErr(t, p.Claim(t.Context(), f), remote.ErrForbidden)
	wantErr(t, p.Write(t.Context(), f, "k", nil), fencedstore.ErrNotClaimed)
	_, err := p.client.EmptyCall(fencedstore.NewContext(t.Context(), f), &pb.Empty{})
	wantErr(t, err, fencedstore.ErrNoFence)
	wantErr(t, grpcfence.RegisterClaimService(grpc.NewServer(), []fencedstore.Claimer{p}, nil, nil), fencedstore.ErrInvalidArgument)
}

func TestRefusedRetryIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	p := newReplica(t, memstore.New(), grpc.WithDefaultServiceConfig(`{"methodConfig": [{"name": [{}], "retryPolicy": {"maxAttempts": 2,
		"initialBackoff": "0.001s", "maxBackoff": "0.001s", "backoffMultiplier": 1, "retryableStatusCodes": ["UNAVAILABLE"]}}]}`))
	wantErr(t, p.Claim(t.Context(), fence(1)), nil)
	p.lost.Store(new(func() { _ = p.store.Claim(t.Context(), fence(2)) }))
	err := p.Write(t.Context(), fence(1), "k", []byte("applied"))
	wantErr(t, err, fencedstore.ErrUnknownOutcome)
	if !strings.HasSuffix(status.Convert(err).Message(), "fence: unknown-outcome") {
		t.Errorf("the call was not retried: %v", err)
	}
}
