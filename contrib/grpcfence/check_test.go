package grpcfence_test

import (
	"context"
	"errors"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fenced-go/fenced/contrib/grpcfence"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// distantConn is a loopback connection that reports another address.
type distantConn struct{ net.Conn }

func (distantConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 80} }

var seemsDistant = grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	return distantConn{conn}, err
})

func TestCheckFindsTheClaimService(t *testing.T) {
	t.Parallel()
	p := newReplica(t, memstore.New())
	wantErr(t, p.Check(fenced(t)), nil)
	var none context.Context
	wantErr(t, p.Check(none), fencedstore.ErrInvalidArgument)
	for conn, want := range map[*grpc.ClientConn]codes.Code{
		dialBare(t, p.conn.Target()): codes.OK,
		dial(t, startService(t, grpcfence.ServerOptions(nil), returning(nil)).addr): codes.Unimplemented,
		dial(t, p.conn.Target(), unreachable):                                       codes.Unavailable,
	} {
		c, err := grpcfence.NewClaimer(conn, nil)
		wantErr(t, err, nil)
		if err := c.Check(t.Context()); status.Code(err) != want || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}
