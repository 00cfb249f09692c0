package grpcfence

import (
	"context"
	"sync/atomic"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/fenced-go/fenced/fencedstore/remote"
)

// pendingCall is a unary call with fences, which outlives its caller's context once it is sent.
type pendingCall struct {
	caller context.Context
	isSent atomic.Bool
}

type pendingKey struct{}

// outlive returns the context in which to make such a call. Call stop when the call is over.
func outlive(ctx context.Context) (_ context.Context, stop func() bool) {
	call := &pendingCall{caller: ctx}
	ctx, timeout, stop := remote.Outlive(context.WithValue(ctx, pendingKey{}, call), call.isSent.Load)
	if timeout != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, remote.TimeoutHeader, timeout)
	}
	return ctx, stop
}

// sendGate learns when a pendingCall is sent, and stops an attempt whose caller's context has ended. It
// poses as credentials, because gRPC asks for those when an attempt has a connection, and has sent nothing.
type sendGate struct{}

// GetRequestMetadata implements credentials.PerRPCCredentials. It adds no metadata.
func (sendGate) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	call, ok := ctx.Value(pendingKey{}).(*pendingCall)
	if !ok {
		return nil, nil
	}
	call.isSent.Store(true) // before the check, so that an attempt that passes has the grace
	return nil, status.FromContextError(call.caller.Err()).Err()
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (sendGate) RequireTransportSecurity() bool { return false }
