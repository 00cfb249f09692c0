package httpfence

import (
	"errors"
	"io"
	"sync/atomic"
)

// writeBody wraps the response body of a fenced write. If a handler fails after it has begun to
// respond, [Require] aborts the response. So if the body breaks off, the write may have failed
// despite the successful status.
type writeBody struct {
	io.ReadCloser
	unknown func(cause error) error
	closed  atomic.Bool
	err     error
}

// Read wraps any error other than io.EOF in an UnknownOutcomeError.
func (b *writeBody) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	n, err := b.ReadCloser.Read(p)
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
