package grpcfence

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// DialOptions returns interceptors that send the context's fences with every call on a
// connection. A refusal becomes the error that the service's store gave. A status that can follow
// a write, such as Unavailable, becomes a [fencedstore.ErrUnknownOutcome] if the call had fences.
// [status.Code] works on both.
func DialOptions() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(sendUnary), grpc.WithChainStreamInterceptor(openStream)}
}

func sendUnary(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	call, err := newCall(ctx, conn)
	if err != nil {
		return err
	}
	var trailer metadata.MD
	err = next(outgoing(ctx, call), method, req, reply, conn, append(slices.Clip(opts), grpc.Trailer(&trailer))...)
	return remote.ReportUnknown(ctx, fromStatus(call, err, trailer))
}

func openStream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	call, err := newCall(ctx, conn)
	if err != nil {
		return nil, err
	}
	stream, err := next(outgoing(ctx, call), desc, conn, method, opts...)
	if err != nil {
		return nil, err
	}
	return clientStream{stream, call}, nil
}

func newCall(ctx context.Context, conn *grpc.ClientConn) (remote.Call, error) {
	call, err := remote.NewCall(ctx, func(s fencedstore.Claimer) bool {
		c, ok := s.(*Claimer)
		return ok && c.conn.CanonicalTarget() == conn.CanonicalTarget()
	})
	switch {
	case err == nil:
		return call, nil
	case errors.Is(err, fencedstore.ErrInvalidFence):
		return call, &statusError{err, status.New(codes.InvalidArgument, err.Error())}
	default:
		return call, &statusError{err, status.FromContextError(err)}
	}
}

// outgoing replaces a fence that a service has copied from its incoming metadata.
func outgoing(ctx context.Context, call remote.Call) context.Context {
	if call.Header() == "" {
		return ctx
	}
	md, ok := metadata.FromOutgoingContext(ctx)
	if !ok {
		md = metadata.MD{}
	}
	md.Set(remote.FenceHeader, call.Header())
	return metadata.NewOutgoingContext(ctx, md)
}

// uncertainCodes can follow a handler's write. ResourceExhausted does for an oversized response.
var uncertainCodes = []codes.Code{
	codes.Canceled, codes.DataLoss, codes.DeadlineExceeded, codes.Internal, codes.ResourceExhausted, codes.Unavailable, codes.Unknown,
}

func fromStatus(call remote.Call, err error, trailer metadata.MD) error {
	if err == nil {
		return nil
	}
	st := status.Convert(err)
	if decoded := call.DecodeError(strings.Join(trailer.Get(remote.ErrorHeader), "&")); decoded != nil {
		return &statusError{decoded, st}
	}
	if call.Header() != "" && slices.Contains(uncertainCodes, st.Code()) {
		return &statusError{call.Unknown(err), st}
	}
	return err
}

// statusError is an error of package fencedstore that also has a gRPC status.
type statusError struct {
	error
	status *status.Status
}

func (e *statusError) Unwrap() error { return e.error }

// GRPCStatus is what package status looks for.
func (e *statusError) GRPCStatus() *status.Status { return e.status }

type clientStream struct {
	grpc.ClientStream
	call remote.Call
}

// RecvMsg implements grpc.ClientStream. SendMsg reports a server's error only as io.EOF.
func (s clientStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return remote.ReportUnknown(s.Context(), fromStatus(s.call, err, s.Trailer()))
}
