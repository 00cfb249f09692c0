package grpcfence_test

import (
	"context"
	"errors"
	"fmt"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	pb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"

	"github.com/fenced-go/fenced/contrib/grpcfence"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// ledger borrows gRPC's test service in place of one of your own.
type ledger struct {
	pb.UnimplementedTestServiceServer
	store fencedstore.Store
}

func (l ledger) EmptyCall(ctx context.Context, _ *pb.Empty) (*pb.Empty, error) {
	ctx, err := remote.For(ctx, "billing")
	if err != nil {
		return nil, err
	}
	f, _ := fencedstore.FromContext(ctx)
	return &pb.Empty{}, l.store.Write(ctx, f, "month", []byte("closed"))
}

func Example() {
	check := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	ctx := context.Background()
	store := memstore.New()
	server := grpc.NewServer(grpcfence.ServerOptions(nil)...)
	pb.RegisterTestServiceServer(server, ledger{store: store})
	check(grpcfence.RegisterClaimService(server, []fencedstore.Claimer{store}, nil, func(_ context.Context, resource string) error {
		if resource != "billing" { // a real service also checks who is calling
			return errors.New("not a billing resource")
		}
		return nil
	}))
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	check(err)
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()

	address, creds := listener.Addr().String(), insecure.NewCredentials() // use TLS in production
	conn, err := grpc.NewClient(address, append(grpcfence.DialOptions(), grpc.WithTransportCredentials(creds))...)
	check(err)
	defer func() { _ = conn.Close() }()
	claimer, err := grpcfence.NewClaimer(conn, nil)
	check(err)

	// A Locker with claimer in its Options.Stores issues and claims the fences, and makes the contexts.
	paused := fencedstore.Fence{Resource: "billing", ID: 41, Holder: fencedstore.NewHolder()}
	successor := fencedstore.Fence{Resource: "billing", ID: 42, Holder: fencedstore.NewHolder()}
	check(errors.Join(claimer.Claim(ctx, paused), claimer.Claim(ctx, successor)))
	for _, f := range []fencedstore.Fence{successor, paused} {
		_, err := pb.NewTestServiceClient(conn).EmptyCall(fencedstore.NewContext(ctx, f), &pb.Empty{})
		fmt.Println(f.ID, status.Code(err), errors.Is(err, fencedstore.ErrStale))
	}
	// Output:
	// 42 OK false
	// 41 FailedPrecondition true
}
