package httpfence

import (
	"io"
	"math"
	"net/http"
	"reflect"
	"strings"
	"sync/atomic"
)

var limitedBodyType = reflect.TypeOf(http.MaxBytesReader(nil, nil, 0))

// requestBody notices that a handler stops reading as [http.MaxBytesReader] does at its limit: after
// a read that got all it asked for. That reader cannot tell the server through a wrapped writer.
type requestBody struct {
	io.ReadCloser
	cutOff atomic.Bool
}

// watch puts b in place of the body of req, if the rest of it could hold up the connection.
func (b *requestBody) watch(req *http.Request) {
	_, buffered := req.Body.(io.Seeker)
	if buffered || req.ProtoMajor != 1 || req.Body == nil || req.Body == http.NoBody {
		return
	}
	b.ReadCloser, req.Body = req.Body, b
	if reflect.TypeOf(b.ReadCloser) == limitedBodyType { // ParseForm lifts its own limit for this type
		req.Body = http.MaxBytesReader(nil, b, math.MaxInt64)
	}
}

// Read implements io.Reader.
func (b *requestBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.cutOff.Store(n == len(p) && err == nil)
	return n, err
}

// closeIfCutOff exceeds a limit on the server's writer, which then closes the connection.
func (b *requestBody) closeIfCutOff(w http.ResponseWriter) {
	if b.cutOff.Load() {
		_, _ = http.MaxBytesReader(w, io.NopCloser(strings.NewReader("x")), 0).Read(make([]byte, 1))
	}
}
