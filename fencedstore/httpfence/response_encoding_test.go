package httpfence_test

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

func TestChunkedAnswerKeepsItsTrailer(t *testing.T) {
	t.Parallel()
	eachProtocol(t, func(t *testing.T, p protocol) { //nolint:thelper // it is the test
		url := p.serve(t, requiring(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Transfer-Encoding", "chunked")
			_, _ = io.WriteString(w, "done")
			w.Header().Set(http.TrailerPrefix+"Checksum", "7")
		}))
		req, err := http.NewRequestWithContext(fenced(t), http.MethodPost, url, nil)
		wantErr(t, err, nil)
		resp, err := p.client(t, url).Do(req)
		wantErr(t, err, nil)
		defer func() { _ = resp.Body.Close() }()
		_, err = io.ReadAll(resp.Body)
		wantErr(t, err, nil)
		if got := resp.Trailer.Get("Checksum"); got != "7" {
			t.Errorf("got the trailer %q, want 7", got)
		}
	})
}

func TestIdentityEncodingHidesNoAbort(t *testing.T) {
	t.Parallel()
	eachProtocol(t, func(t *testing.T, p protocol) { //nolint:thelper // it is the test
		url := p.serve(t, requiring(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Transfer-Encoding", "identity")
			_ = http.NewResponseController(w).Flush()
			httpfence.WriteError(w, stale)
		}))
		wantOnly(t, postAndRead(fenced(t), p.client(t, url), url), fencedstore.ErrUnknownOutcome)
	})
}

// brokenWriter keeps the bytes of a write that fails, as an HTTP/2 connection can.
type brokenWriter struct {
	http.ResponseWriter
	kept []byte
}

func (w *brokenWriter) Write(p []byte) (int, error) {
	w.kept = p
	return 0, io.ErrClosedPipe
}

func TestBytesOfAFailedWriteStayUnchanged(t *testing.T) {
	t.Parallel()
	for _, size := range []int{100, 100_000} {
		body := bytes.Repeat([]byte("a"), size)
		req := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
		req.Header.Set("Fence", fence.String())
		broken := &brokenWriter{ResponseWriter: httptest.NewRecorder()}
		requiring(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = w.Write(body)
			wantErr(t, http.NewResponseController(w).Flush(), io.ErrClosedPipe)
		}).ServeHTTP(broken, req)
		if !bytes.Equal(broken.kept, body) {
			t.Errorf("the %d bytes have changed after the write", size)
		}
	}
}
