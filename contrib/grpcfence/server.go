package grpcfence

import (
	"context"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// ServerOptions returns interceptors that put a call's fences into the handler's context, and
// send the handler's fencing errors to the caller. A call with missing, malformed, ambiguous or
// oversized fences is refused before the handler runs.
//
// isFenced selects the methods, by names such as /ledger.v1.Ledger/Close; the others are left
// alone. nil selects all. Claims, health checks and reflection are never fenced.
func ServerOptions(isFenced func(fullMethod string) bool) []grpc.ServerOption {
	s := interceptor{isFenced}
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(s.unary), grpc.ChainStreamInterceptor(s.stream)}
}

type interceptor struct{ isFenced func(string) bool }

func (s interceptor) skips(method string) bool {
	return method == ClaimMethod || strings.HasPrefix(method, "/grpc.health.") || strings.HasPrefix(method, "/grpc.reflection.") ||
		s.isFenced != nil && !s.isFenced(method)
}

func (s interceptor) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (resp any, err error) {
	if s.skips(info.FullMethod) {
		return next(ctx, req)
	}
	err = serve(ctx, func(ctx context.Context) error {
		resp, err = next(ctx, req)
		return err
	})
	return resp, err
}

func (s interceptor) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if s.skips(info.FullMethod) {
		return next(srv, stream)
	}
	return serve(stream.Context(), func(ctx context.Context) error { return next(srv, serverStream{stream, ctx}) })
}

func serve(ctx context.Context, handle func(context.Context) error) error {
	fenced, err := remote.NewContext(ctx, metadata.ValueFromIncomingContext(ctx, remote.FenceHeader))
	if err == nil {
		err = handle(fenced)
	}
	if err == nil {
		return nil
	}
	// Under a retry policy, the refusal of one attempt says nothing about the earlier ones.
	retried := len(metadata.ValueFromIncomingContext(ctx, "grpc-previous-rpc-attempts")) > 0
	if reason, _ := remote.EncodeError(err); retried && codeOf[reason] == codes.FailedPrecondition {
		err = fencedstore.ErrUnknownOutcome
	}
	return toStatus(ctx, err)
}

var codeOf = map[remote.Reason]codes.Code{
	remote.Stale:          codes.FailedPrecondition,
	remote.Reused:         codes.FailedPrecondition,
	remote.NotClaimed:     codes.FailedPrecondition,
	remote.NoFence:        codes.InvalidArgument,
	remote.InvalidFence:   codes.InvalidArgument,
	remote.Forbidden:      codes.PermissionDenied,
	remote.UnknownOutcome: codes.Unavailable,
}

// toStatus sets the trailer for a fencing error and returns its status. Other errors pass.
func toStatus(ctx context.Context, err error) error {
	reason, header := remote.EncodeError(err)
	if reason == "" {
		return err
	}
	_ = grpc.SetTrailer(ctx, metadata.Pairs(remote.ErrorHeader, header)) // fails only if the caller is gone
	return status.Error(codeOf[reason], "fence: "+string(reason))
}

type serverStream struct {
	grpc.ServerStream
	ctx context.Context
}

// Context implements grpc.ServerStream.
func (s serverStream) Context() context.Context { return s.ctx }
