package httpfence

import (
	"context"
	"errors"
	"io"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
)

// isTimedOut reports whether the deadline of ctx has passed before any cancellation. A success must
// not be returned then: client libraries replace it by the timeout, after which their callers retry.
func isTimedOut(ctx context.Context) bool {
	return errors.Is(storekit.Ended(ctx), context.DeadlineExceeded)
}

// writeBody wraps the response body of a fenced write, and reports a truncated body as an unknown
// outcome. A status of 200 does not prove success: if the handler fails after sending the status,
// [Require] can only cut the body short.
type writeBody struct {
	io.ReadCloser
	ctx     context.Context //nolint:containedctx // the request's
	unknown func(cause error) error
	closed  atomic.Bool
	err     error
}

// Read returns an UnknownOutcomeError if the body is cut short, because the handler may have failed
// either before or after it applied the write. It also does so for a body that is late: see [isTimedOut].
func (b *writeBody) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	beganInTime := !isTimedOut(b.ctx)
	n, err := b.ReadCloser.Read(p)
	// A caller that has read everything in time may still drain the body after its deadline.
	if (beganInTime || n > 0) && isTimedOut(b.ctx) {
		n, err = 0, context.DeadlineExceeded
	}
	if err == nil || errors.Is(err, io.EOF) || b.closed.Load() {
		return n, err
	}
	b.err = b.unknown(err)
	return n, b.err
}

// Close closes the body. From then on Read returns errors unchanged, because they result from the
// Close, and do not mean that the server aborted the response.
func (b *writeBody) Close() error {
	b.closed.Store(true)
	return b.ReadCloser.Close()
}
