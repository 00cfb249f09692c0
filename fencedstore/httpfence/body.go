package httpfence

import (
	"errors"
	"io"
	"sync/atomic"
)

// writeBody is the body of the response to a write. [Require] aborts a response whose handler
// fails late, so a body that breaks off is an unknown outcome.
type writeBody struct {
	io.ReadCloser
	unknown func(cause error) error
	closed  atomic.Bool
	err     error
}

// Read turns an error other than io.EOF into an unknown outcome.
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

// Close closes the body. Later read errors are not unknown outcomes.
func (b *writeBody) Close() error {
	b.closed.Store(true)
	return b.ReadCloser.Close()
}
