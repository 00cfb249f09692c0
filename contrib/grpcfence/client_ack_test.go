package grpcfence_test

import (
	"context"
	"errors"
	"io"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	pb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"

	"github.com/fenced-go/fenced/contrib/grpcfence"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

func dialStrict(t *testing.T, addr string) *grpc.ClientConn {
	t.Helper()
	return dialBare(t, addr, grpcfence.DialOptionsWith(&grpcfence.ClientOptions{RequireAck: func(string) bool { return true }})...)
}

func TestClientInsistsOnAnAcknowledgement(t *testing.T) {
	t.Parallel()
	guarded := startService(t, grpcfence.ServerOptions(nil), returning(nil))
	skipped := startService(t, grpcfence.ServerOptions(func(string) bool { return false }), returning(nil))
	for kind, success := range map[string]error{"unary": nil, "stream": io.EOF} {
		call := calls[kind]
		wantErr(t, call(fenced(t), dialStrict(t, guarded.addr)), success)
		wantErr(t, call(fenced(t), dial(t, skipped.addr)), success)
		wantErr(t, call(t.Context(), dialStrict(t, skipped.addr)), success)
		err := call(fenced(t), dialStrict(t, skipped.addr))
		if !errors.Is(err, remote.ErrNotAcknowledged) || !errors.Is(err, fencedstore.ErrUnknownOutcome) || status.Code(err) != codes.Unknown {
			t.Errorf("%s: got %v, want ErrNotAcknowledged and ErrUnknownOutcome with code Unknown", kind, err)
		}
	}
	_, err := healthpb.NewHealthClient(dialStrict(t, newReplica(t, memstore.New()).conn.Target())).Check(fenced(t), &healthpb.HealthCheckRequest{})
	wantErr(t, err, nil)
}

func TestOpenStreamIsAcknowledgedByItsFirstReply(t *testing.T) {
	t.Parallel()
	for isFenced, want := range map[bool]error{true: nil, false: remote.ErrNotAcknowledged} {
		ended := make(chan struct{})
		s := startService(t, grpcfence.ServerOptions(func(string) bool { return isFenced }), func(ctx context.Context) error {
			<-ctx.Done()
			close(ended)
			return nil
		})
		req := &pb.StreamingOutputCallRequest{ResponseParameters: []*pb.ResponseParameters{{Size: 1}}}
		stream, err := pb.NewTestServiceClient(dialStrict(t, s.addr)).StreamingOutputCall(fenced(t), req)
		wantErr(t, err, nil)
		_, err = stream.Recv()
		wantErr(t, err, want)
		if !isFenced {
			<-ended // the client has cancelled the stream
		}
	}
}
