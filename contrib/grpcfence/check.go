package grpcfence

import (
	"context"
	"errors"
	"fmt"
	"net"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// Check returns an error unless the service has called [RegisterClaimService]. It makes a call
// without a fence, so it claims nothing, and reaches neither the authorizer nor the service's stores.
func (c *Claimer) Check(ctx context.Context) error {
	_, err := c.probe(ctx)
	return err
}

// CheckDurability checks only the connection's security; the service must check its own stores.
// Fences are secrets, so it returns a finding if they travel unencrypted to a host other than
// loopback.
//
// It sends the same request as [Claimer.Check], and fails if that request fails.
func (c *Claimer) CheckDurability(ctx context.Context) ([]remote.Finding, error) {
	p, err := c.probe(ctx)
	if err != nil {
		return nil, err
	}
	addr, isTCP := p.Addr.(*net.TCPAddr)
	encrypted := p.AuthInfo != nil && credentials.CheckSecurityLevel(p.AuthInfo, credentials.PrivacyAndIntegrity) == nil
	if !isTCP || encrypted {
		return nil, nil
	}
	return remote.PlaintextFindings(addr.IP.String()), nil
}

// probe calls the claim method without a fence, and returns who answered.
func (c *Claimer) probe(ctx context.Context) (peer.Peer, error) {
	if ctx == nil {
		return peer.Peer{}, &fencedstore.ArgumentError{Package: "grpcfence", Name: "ctx", Reason: "is nil"}
	}
	var seen unaryCall
	err := c.conn.Invoke(fencedstore.WithoutFences(ctx), ClaimMethod, new(emptypb.Empty), new(wrapperspb.Int64Value), seen.watch(nil)...)
	if err == nil {
		err = errors.New("a claim without a fence succeeded")
	}
	if err = seen.result(remote.Call{}, err); errors.Is(err, fencedstore.ErrNoFence) {
		return seen.peer, nil
	}
	return peer.Peer{}, fmt.Errorf("grpcfence: no claim service answers at %s: %w", c.conn.Target(), err)
}
