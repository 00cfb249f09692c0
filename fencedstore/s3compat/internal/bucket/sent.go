package bucket

import (
	"context"
	"net/http/httptrace"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
)

// sendTracker watches whether a call gets as far as the HTTP client, and as far as a server.
// Before the client come endpoint, credentials and signature, which fail without effect.
type sendTracker struct{ watched, sent, wroteHeaders atomic.Bool }

// watch is an option of the call. An [API] that does not pass it on is not
// watched.
func (w *sendTracker) watch(o *s3.Options) {
	o.APIOptions = append(o.APIOptions, func(stack *middleware.Stack) error {
		w.watched.Store(true)
		return stack.Deserialize.Add(w, middleware.After)
	})
}

// ID implements [middleware.DeserializeMiddleware].
func (*sendTracker) ID() string { return "fenced:Sending" }

// HandleDeserialize implements [middleware.DeserializeMiddleware]. It is the
// last one before the HTTP client.
func (w *sendTracker) HandleDeserialize(ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler) (middleware.DeserializeOutput, middleware.Metadata, error) {
	w.sent.Store(true)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { w.wroteHeaders.Store(true) }})
	return next.HandleDeserialize(ctx, in)
}

// wrap is err. When nothing was sent it is in an *unsentError, and in a *repeatedError if
// something was although err is about dialling.
func (w *sendTracker) wrap(err error) error {
	switch {
	case w.watched.Load() && !w.sent.Load():
		return &unsentError{err}
	case w.wroteHeaders.Load() && isDialError(err):
		return &repeatedError{err}
	}
	return err
}

// repeatedError is the last error of a request that the HTTP client has sent more than once,
// against our will.
type repeatedError struct{ err error }

func (e *repeatedError) Error() string { return e.err.Error() }

func (e *repeatedError) Unwrap() error { return e.err }

// unsentError is the error of a call that sent nothing.
type unsentError struct{ err error }

func (e *unsentError) Error() string { return e.err.Error() }

func (e *unsentError) Unwrap() error { return e.err }
