package grpcfence

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"

	"github.com/fenced-go/fenced/fencedstore/remote"
)

// ackInHeader is a value for remote.AckHeader in a stream's request. It asks the server to
// acknowledge the fences in the response header, not only in the trailer. This is opt-in, because
// gRPC stops retrying a call once headers have arrived.
const ackInHeader = "header"

type clientStream struct {
	grpc.ClientStream
	ctx         context.Context // the caller's context, for reporting errors to observers
	call        remote.Call
	attempts    attempts
	manyReplies bool
	awaitsAck   bool
	cancel      context.CancelFunc // aborts the stream if its fences are not acknowledged; a no-op without RequireAck
	// err is RecvMsg's first error. Later calls return it directly, to avoid reporting the same
	// failure to telemetry twice.
	err error
}

// RecvMsg converts the server's status to a fencing error where one applies. SendMsg needs no such
// wrapper, because it returns only io.EOF when the server fails the stream.
func (s *clientStream) RecvMsg(m any) error {
	if s.err != nil {
		return s.err
	}
	if s.err = s.receive(m); s.err != nil || !s.manyReplies {
		s.cancel()
	}
	return s.err
}

func (s *clientStream) receive(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err != nil && !errors.Is(err, io.EOF) {
		trailer := s.Trailer()
		return report(s.ctx, s.call, s.attempts.translateError(s.call, err, trailer), trailer)
	}
	if s.awaitsAck {
		s.awaitsAck = false
		if header, _ := s.Header(); !isAck(s.call, header) {
			return report(s.ctx, s.call, notAcknowledged(s.call), nil)
		}
	}
	return err
}

type serverStream struct {
	grpc.ServerStream
	ctx context.Context
}

// Context returns the stream's context with the caller's fences.
func (s serverStream) Context() context.Context { return s.ctx }
