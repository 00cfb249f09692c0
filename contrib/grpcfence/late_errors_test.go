package grpcfence_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	pb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"

	"github.com/fenced-go/fenced/contrib/grpcfence"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

func TestFailedSendIsUnknownOnlyAfterAnEarlierMessage(t *testing.T) {
	t.Parallel()
	p := newReplica(t, memstore.New(), grpc.WithDefaultCallOptions(grpc.MaxCallSendMsgSize(1000)))
	wantErr(t, p.Claim(t.Context(), fence(1)), nil)
	for earlier := range 2 {
		stream, err := p.client.FullDuplexCall(fenced(t))
		wantErr(t, err, nil)
		for range earlier {
			wantErr(t, stream.Send(&pb.StreamingOutputCallRequest{Payload: payload("k", nil)}), nil)
		}
		err = stream.Send(&pb.StreamingOutputCallRequest{Payload: payload("k", make([]byte, 1000))})
		if status.Code(err) != codes.ResourceExhausted || errors.Is(err, fencedstore.ErrUnknownOutcome) != (earlier > 0) {
			t.Errorf("after %d messages: got %v", earlier, err)
		}
	}
}

type connWithoutAddress struct{ net.Conn }

func (connWithoutAddress) RemoteAddr() net.Addr { return nil }

func TestCallOverAConnectionWithoutAnAddressCountsAsSent(t *testing.T) {
	t.Parallel()
	s := startService(t, grpcfence.ServerOptions(nil), func(context.Context) error { return status.Error(codes.Unavailable, "lost") })
	conn := dial(t, s.addr, grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		return connWithoutAddress{conn}, err
	}))
	wantErr(t, callUnary(fenced(t), conn), fencedstore.ErrUnknownOutcome)
}

// Behind net/http, gRPC sends its status so late that the handler's result can still add a trailer.
func TestStreamedReplyThatIsTooLargeIsUnknown(t *testing.T) {
	t.Parallel()
	server := grpc.NewServer(append(grpcfence.ServerOptions(nil), grpc.MaxSendMsgSize(1000))...)
	pb.RegisterTestServiceServer(server, &service{})
	web := httptest.NewUnstartedServer(server)
	web.Config.Protocols = new(http.Protocols)
	web.Config.Protocols.SetUnencryptedHTTP2(true)
	web.Start()
	t.Cleanup(web.Close)
	client := pb.NewTestServiceClient(dial(t, web.Listener.Addr().String()))
	for range 100 {
		stream, err := client.StreamingOutputCall(fenced(t), &pb.StreamingOutputCallRequest{ResponseParameters: []*pb.ResponseParameters{{Size: 2000}}})
		wantErr(t, err, nil)
		_, err = stream.Recv()
		wantErr(t, err, fencedstore.ErrUnknownOutcome)
	}
}
