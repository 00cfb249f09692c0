package grpcfence_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	pb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fenced-go/fenced/contrib/grpcfence"
)

func describe(err error, header, trailer metadata.MD) string {
	st := status.Convert(err)
	return fmt.Sprintln(errors.Is(err, io.EOF), st.Code(), st.Message(), st.Details(), header["own"], trailer["own"])
}

// transcript makes a unary call and opens two streams, and returns all that their caller sees.
func transcript(t *testing.T, s *service, conn *grpc.ClientConn) string {
	t.Helper()
	var b strings.Builder
	var header, trailer metadata.MD
	client := pb.NewTestServiceClient(conn)
	newHolder := func() context.Context { return metadata.AppendToOutgoingContext(fenced(t), "own", "sent") }
	resp, err := client.UnaryCall(newHolder(), &pb.SimpleRequest{ResponseSize: 3}, grpc.Header(&header), grpc.Trailer(&trailer))
	fmt.Fprint(&b, len(resp.GetPayload().GetBody()), " ", s.runs.Swap(0), " ", describe(err, header, trailer))
	for _, replies := range [][]*pb.ResponseParameters{nil, {{Size: 1}, {Size: 2}}} {
		stream, err := client.StreamingOutputCall(newHolder(), &pb.StreamingOutputCallRequest{ResponseParameters: replies})
		wantErr(t, err, nil)
		for err == nil {
			var reply *pb.StreamingOutputCallResponse
			reply, err = stream.Recv()
			fmt.Fprint(&b, len(reply.GetPayload().GetBody()), " ")
		}
		header, _ = stream.Header()
		fmt.Fprint(&b, s.runs.Swap(0), " ", describe(err, header, stream.Trailer()))
	}
	return b.String()
}

func TestWrappedClientAndServerAgreeWithBareOnes(t *testing.T) {
	t.Parallel()
	results := []error{nil, errors.New("plain"), context.DeadlineExceeded}
	for code := codes.Canceled; code <= codes.Unauthenticated; code++ {
		st, err := status.New(code, "why").WithDetails(wrapperspb.String("detail"))
		wantErr(t, err, nil)
		results = append(results, st.Err(), fmt.Errorf("wrapped: %w", st.Err()))
	}
	retry := retryPolicy(`"UNAVAILABLE", "ABORTED", "RESOURCE_EXHAUSTED"`)
	for _, result := range results {
		handle := func(ctx context.Context) error {
			own := metadata.MD{"own": metadata.ValueFromIncomingContext(ctx, "own")}
			if result == nil {
				// gRPC does not retry a call once headers are sent, so send them only on success.
				_ = grpc.SetHeader(ctx, own)
			}
			_ = grpc.SetTrailer(ctx, own)
			return result
		}
		bare, wrapped := startService(t, nil, handle), startService(t, grpcfence.ServerOptions(nil), handle)
		if got, want := transcript(t, wrapped, dial(t, wrapped.addr, retry)), transcript(t, bare, dialBare(t, bare.addr, retry)); got != want {
			t.Errorf("%v: got\n%swant\n%s", result, got, want)
		}
	}
}
