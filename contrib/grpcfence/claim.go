package grpcfence

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

const claimService = "fenced.v1.Fence"

// ClaimMethod is the full name of the claim call. It takes a google.protobuf.Empty, and returns
// the claimed ID as a google.protobuf.Int64Value.
const ClaimMethod = "/" + claimService + "/Claim"

// RegisterClaimService registers the gRPC method that a [Claimer] calls. The method claims the
// caller's fence at all stores. Server reflection can describe the method. opts may be nil.
//
// authorize is required, because a claim shuts out the resource's current holder. It runs after the
// server's interceptors. If it returns an error, the caller gets PermissionDenied.
func RegisterClaimService(server grpc.ServiceRegistrar, stores []fencedstore.Claimer, opts *remote.Options, authorize func(ctx context.Context, resource string) error) error {
	if server == nil || authorize == nil {
		return &fencedstore.ArgumentError{Package: "grpcfence", Name: "server or authorize", Reason: "is nil"}
	}
	endpoint, err := remote.NewEndpoint(stores, opts)
	if err != nil {
		return err
	}
	if err := registerDescriptor(); err != nil {
		return fmt.Errorf("grpcfence: describing the claim service: %w", err)
	}
	claim := func(ctx context.Context, _ any) (any, error) {
		values := metadata.ValueFromIncomingContext(ctx, remote.FenceHeader)
		id, err := endpoint.Claim(ctx, values, func(resource string) error { return authorize(ctx, resource) })
		return wrapperspb.Int64(id), toClaimStatus(ctx, err)
	}
	handler := func(srv any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		req := new(emptypb.Empty)
		if err := decode(req); err != nil {
			return nil, err
		}
		if intercept == nil {
			return claim(ctx, req)
		}
		return intercept(ctx, req, &grpc.UnaryServerInfo{Server: srv, FullMethod: ClaimMethod}, claim)
	}
	server.RegisterService(&grpc.ServiceDesc{ServiceName: claimService, Methods: []grpc.MethodDesc{{MethodName: "Claim", Handler: handler}}}, nil)
	return nil
}

// Claimer claims fences at a service that has called [RegisterClaimService]. It is safe for
// concurrent use.
type Claimer struct {
	conn *grpc.ClientConn
	opts remote.Options
}

// NewClaimer returns a Claimer that sends claims over conn. The connection can be created with or
// without [DialOptions]. opts may be nil.
func NewClaimer(conn *grpc.ClientConn, opts *remote.Options) (*Claimer, error) {
	if conn == nil {
		return nil, &fencedstore.ArgumentError{Package: "grpcfence", Name: "conn", Reason: "is nil"}
	}
	return &Claimer{conn: conn, opts: *cmp.Or(opts, &remote.Options{})}, nil
}

// Claim implements [fencedstore.Claimer]. It can also return [remote.ErrForbidden].
func (c *Claimer) Claim(ctx context.Context, f fencedstore.Fence) error {
	call, err := remote.NewClaim(ctx, f, &c.opts)
	if err != nil {
		return err
	}
	var id wrapperspb.Int64Value
	var seen unaryCall
	err = c.conn.Invoke(withFenceMetadata(fencedstore.WithoutFences(ctx), call), ClaimMethod, new(emptypb.Empty), &id, seen.watch(nil)...)
	if err == nil && id.GetValue() != f.ID {
		return call.Unknown(fmt.Errorf("the service confirmed ID %d instead", id.GetValue()))
	}
	return seen.result(call, err)
}
