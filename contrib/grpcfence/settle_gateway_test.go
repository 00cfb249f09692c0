package grpcfence_test

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/fenced-go/fenced/contrib/grpcfence"
	"github.com/fenced-go/fenced/fencedstore"
)

// These tests are not parallel, for the reason in settle_test.go.

func copyMetadata(ctx context.Context) context.Context {
	md, _ := metadata.FromIncomingContext(ctx)
	return metadata.NewOutgoingContext(ctx, md)
}

// The gateway could not tell whether such an upstream still writes.
func TestCopiedFenceMetadataIsRefused(t *testing.T) {
	upstream := startService(t, grpcfence.ServerOptions(nil), returning(nil))
	bare := dialBare(t, upstream.addr)
	gateway := startService(t, grpcfence.ServerOptions(nil), func(ctx context.Context) error { return callUnary(copyMetadata(ctx), bare) })
	for name, call := range calls {
		ctx := fenced(t)
		err := call(ctx, dial(t, gateway.addr))
		if status.Code(err) != codes.InvalidArgument || errors.Is(err, fencedstore.ErrUnknownOutcome) || upstream.runs.Load() > 0 {
			t.Errorf("%s: got %v after %d runs of the upstream, want a plain InvalidArgument and no run", name, err, upstream.runs.Load())
		}
		wantFenceUsable(ctx, t, true)
	}
}

func TestGatewayThatFlattensItsErrorKeepsTheFenceOnlyIfItsUpstreamDoes(t *testing.T) {
	for name, keepsFence := range map[string]bool{"a finished failure": true, "no proof": false} {
		t.Run(name, func(t *testing.T) {
			isFenced := func(string) bool { return keepsFence }
			upstream := startService(t, grpcfence.ServerOptions(isFenced), returning(status.Error(codes.Unavailable, "down")))
			conn := dial(t, upstream.addr)
			gateway := startService(t, grpcfence.ServerOptions(nil), func(ctx context.Context) error {
				return errors.New("upstream: " + callUnary(copyMetadata(ctx), conn).Error())
			})
			ctx := fenced(t)
			wantErr(t, callUnary(ctx, dial(t, gateway.addr)), fencedstore.ErrUnknownOutcome)
			wantFenceUsable(ctx, t, keepsFence)
			if got := upstream.runs.Load(); got != 1 {
				t.Errorf("the upstream has run %d times, want once", got)
			}
		})
	}
}
