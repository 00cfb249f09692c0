package httpfence

import (
	"cmp"
	"io"
	"net/http"
	"time"

	"github.com/fenced-go/fenced/fencedstore/remote"
)

// idleConnTime is ample time for net/http to take an idle connection.
const idleConnTime = 5 * time.Millisecond

// isStream reports whether req has a body of unknown length.
func isStream(req *http.Request) bool {
	return req.ContentLength <= 0 && req.Body != nil && req.Body != http.NoBody
}

// sendWithGrace sends a write that outlives its context once it has a connection. The header of req
// must be a copy.
func (e *exchange) sendWithGrace(req *http.Request, sent *attempts) (*http.Response, error) {
	began := time.Now()
	ctx, timeout, stop := remote.Outlive(req.Context(), func() bool {
		if sent.conns.Load() == 0 {
			// While net/http takes an idle connection, a cancellation may not stop the write, but cuts it.
			time.Sleep(idleConnTime - time.Since(began))
		}
		return sent.conns.Load() > 0
	})
	if timeout != "" {
		req.Header.Set(remote.TimeoutHeader, timeout)
	}
	resp, err := e.send(req.WithContext(ctx))
	if err != nil {
		stop()
		return nil, err
	}
	resp.Request = cmp.Or(resp.Request, req).WithContext(req.Context()) // after stop, ctx would never end
	if resp.Body == nil || resp.Body == http.NoBody || resp.StatusCode == http.StatusSwitchingProtocols {
		stop()
		return resp, nil
	}
	resp.Body = &graceBody{ReadCloser: resp.Body, stop: stop}
	return resp, nil
}

// graceBody frees the context of its request when it is closed.
type graceBody struct {
	io.ReadCloser
	stop func() bool
}

// Close implements io.Closer.
func (b *graceBody) Close() error {
	defer b.stop()
	return b.ReadCloser.Close()
}
