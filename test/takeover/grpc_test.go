package takeover_test

import (
	"context"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	pb "google.golang.org/grpc/interop/grpc_testing"

	"github.com/fenced-go/fenced/contrib/grpcfence"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

type uploadService struct {
	pb.UnimplementedTestServiceServer
	db postgres.DBTX
}

func (s uploadService) StreamingInputCall(stream pb.TestService_StreamingInputCallServer) error {
	req, err := stream.Recv()
	if err != nil {
		return err
	}
	if _, err := s.db.Exec(stream.Context(), upsert, "k", string(req.GetPayload().GetBody())); err != nil {
		return err
	}
	return stream.SendAndClose(&pb.StreamingInputCallResponse{})
}

func TestStoppedCallerOfAGRPCStream(t *testing.T) {
	t.Parallel()
	stoppedHolderIsRefused(t, func() (string, func() string) {
		s, pool := setUp(t)
		server := grpc.NewServer(grpcfence.ServerOptions(nil)...)
		pb.RegisterTestServiceServer(server, uploadService{db: s.RepoWith(nil)})
		must(t, grpcfence.RegisterClaimService(server, []fencedstore.Claimer{s}, nil, func(context.Context, string) error { return nil }))
		listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		must(t, err)
		go func() { _ = server.Serve(listener) }()
		t.Cleanup(server.Stop)
		return listener.Addr().String(), func() string { return storedValue(t, pool) }
	}, func(addr string) (fencedstore.Claimer, writeFunc) {
		conn, err := grpc.NewClient(addr, append(grpcfence.DialOptions(), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
		must(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		claimer, err := grpcfence.NewClaimer(conn, nil)
		must(t, err)
		return claimer, func(ctx context.Context, _ fencedstore.Fence, value string, stall func()) error {
			stream, err := pb.NewTestServiceClient(conn).StreamingInputCall(ctx)
			must(t, err)
			stall()
			must(t, stream.Send(&pb.StreamingInputCallRequest{Payload: &pb.Payload{Body: []byte(value)}}))
			_, err = stream.CloseAndRecv()
			return err
		}
	})
}
