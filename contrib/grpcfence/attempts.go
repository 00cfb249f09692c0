package grpcfence

import (
	"errors"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/fenced-go/fenced/fencedstore/remote"
)

// attempts counts how often later interceptors have made a call. The attempts of a retry policy
// count as one: gRPC tells the service about those.
type attempts struct{ finished atomic.Int32 }

func (a *attempts) count() grpc.CallOption {
	return grpc.OnFinish(func(error) { a.finished.Add(1) })
}

// translateError returns the error of a call that was sent and failed with err.
func (a *attempts) translateError(call remote.Call, err error, trailer metadata.MD) error {
	err = fromStatus(call, err, trailer)
	if reason, _ := remote.EncodeError(err); call.HasFences() && a.finished.Load() > 1 && isRefusal(reason) {
		return unknownStatus(call, errors.New("a retry was refused, but the first attempt may have succeeded: "+err.Error()))
	}
	return err
}

// unaryCall is what call options show of a unary call.
type unaryCall struct {
	attempts
	peer    peer.Peer // set once the call was sent
	trailer metadata.MD
}

func (u *unaryCall) watch(opts []grpc.CallOption) []grpc.CallOption {
	return append(slices.Clip(opts), grpc.Trailer(&u.trailer), grpc.Peer(&u.peer), u.count())
}

// result returns the error of a call that ended with err. If no attempt has finished, an
// interceptor has kept the options from gRPC, and the call may have been sent.
func (u *unaryCall) result(call remote.Call, err error) error {
	if err == nil || (u.finished.Load() > 0 && u.peer.Addr == nil) {
		return err
	}
	return u.translateError(call, err, u.trailer)
}
