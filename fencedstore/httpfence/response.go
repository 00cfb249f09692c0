package httpfence

import (
	"bufio"
	"cmp"
	"errors"
	"io"
	"maps"
	"math"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/fenced-go/fenced/fencedstore/remote"
)

const (
	maxBuffered = 4096 // bytes of a body; the size of net/http's own buffer
	minBuffered = 512  // of a longer body: its last value ends there, even if white space follows

	implicitStatus = 0 // the handler has not called WriteHeader; some writers then detect the content type
)

var errReplaced = errors.New("httpfence: WriteError has ended the response")

type responseState int

const (
	unstarted   responseState = iota
	buffering                 // the status and the body so far can still be taken back
	sent                      // passed to the server, except for the end of the body
	passThrough               // sent with an error, or hijacked: nothing is watched
	replaced                  // an error was sent in place of the held response
	broken                    // an error came after the response was sent
)

// response keeps a late [WriteError] from being lost. It holds back the start of a response, to
// send the error instead. After that it holds back the end, so that an aborted body is incomplete.
// It sees the error in the header map, which middleware between Require and the handler passes on.
type response struct {
	http.ResponseWriter
	state  responseState
	status int
	header http.Header // as of the status
	body   []byte      // held back
	room   int64       // how many more bytes the server would accept
	// returned says that the handler has returned. Echo, for one, writes its errors after that.
	returned bool
}

// writer returns r with the optional interfaces of the server's writer.
func (r *response) writer() http.ResponseWriter {
	_, hijacks := r.ResponseWriter.(http.Hijacker)
	pusher, pushes := r.ResponseWriter.(http.Pusher)
	switch {
	case hijacks && pushes:
		return struct {
			hijackable
			http.Pusher
		}{hijackable{r}, pusher}
	case hijacks:
		return hijackable{r}
	case pushes:
		return struct {
			*response
			http.Pusher
		}{r, pusher}
	}
	return r
}

// WriteHeader implements http.ResponseWriter.
func (r *response) WriteHeader(status int) {
	switch {
	case r.state != unstarted:
		r.handleLateError()
	case status < http.StatusOK && status != http.StatusSwitchingProtocols:
		r.ResponseWriter.WriteHeader(status)
	case status >= http.StatusBadRequest && r.errorHeader() != "", status == http.StatusSwitchingProtocols:
		r.state = passThrough
		r.ResponseWriter.WriteHeader(status)
	default:
		r.start(status)
	}
}

// start holds the status and the header, unless the response has already begun.
func (r *response) start(status int) {
	if r.state == unstarted {
		r.state = buffering
		r.status = status
		r.header = r.Header().Clone()
		r.room = bodyLimit(status, r.header)
	}
	if r.returned { // the handler has returned, so nothing would send a held response
		_ = r.sendAll()
	}
	r.handleLateError()
}

// bodyLimit returns the length beyond which the server fails writes.
func bodyLimit(status int, header http.Header) int64 {
	if status == http.StatusNoContent || status == http.StatusNotModified {
		return 0
	}
	if length := header.Get("Content-Length"); length != "" {
		n, _ := strconv.ParseInt(length, 10, 64)
		return n
	}
	return math.MaxInt64
}

// Write implements http.ResponseWriter.
func (r *response) Write(p []byte) (int, error) {
	r.start(implicitStatus)
	r.room -= int64(len(p))
	if r.isWatched() && !r.returned && r.room >= 0 {
		return r.buffer(p)
	}
	if err := r.sendAll(); err != nil {
		return 0, err
	}
	return r.ResponseWriter.Write(p)
}

// buffer adds p to the held body. If that gets too long, it sends all but the last minBuffered bytes.
func (r *response) buffer(p []byte) (int, error) {
	if len(r.body)+len(p) <= maxBuffered {
		r.body = append(r.body, p...)
		return len(p), nil
	}
	direct := max(len(p)-minBuffered, 0)
	if err := r.send(len(r.body) - max(minBuffered-len(p), 0)); err != nil {
		return 0, err
	}
	if n, err := r.ResponseWriter.Write(p[:direct]); err != nil {
		return n, err
	}
	r.body = append(r.body, p[direct:]...)
	return len(p), nil
}

// ReadFrom implements io.ReaderFrom, by which some middleware recognises the writer of HTTP/1.
func (r *response) ReadFrom(src io.Reader) (int64, error) {
	return io.Copy(struct{ io.Writer }{r}, src)
}

// FlushError is what http.ResponseController calls.
func (r *response) FlushError() error {
	r.start(implicitStatus)
	if err := r.sendAll(); err != nil {
		return err
	}
	return http.NewResponseController(r.ResponseWriter).Flush()
}

// Flush implements http.Flusher.
func (r *response) Flush() { _ = r.FlushError() }

// CloseNotify implements http.CloseNotifier, which some frameworks assert without a check.
func (r *response) CloseNotify() <-chan bool {
	if notifier, ok := r.ResponseWriter.(interface{ CloseNotify() <-chan bool }); ok {
		return notifier.CloseNotify()
	}
	return nil
}

// Unwrap lets http.ResponseController reach the server's writer.
func (r *response) Unwrap() http.ResponseWriter { return r.ResponseWriter }

type hijackable struct{ *response }

// Hijack implements http.Hijacker.
func (h hijackable) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	if err := h.sendAll(); err != nil {
		return nil, nil, err
	}
	conn, rw, err := http.NewResponseController(h.ResponseWriter).Hijack()
	if err == nil {
		h.state = passThrough
	}
	return conn, rw, err
}

func (r *response) errorHeader() string { return r.Header().Get(remote.ErrorHeader) }

func (r *response) isWatched() bool { return r.state == buffering || r.state == sent }

// handleLateError acts on a WriteError that came after the status.
func (r *response) handleLateError() {
	if !r.isWatched() || r.errorHeader() == "" {
		return
	}
	if r.state == sent {
		r.state = broken
		// The deadline breaks the response even if no panic follows, or middleware recovers from it.
		_ = http.NewResponseController(r.ResponseWriter).SetWriteDeadline(time.Unix(1, 0))
		return
	}
	r.state = replaced
	facts, _ := url.ParseQuery(r.errorHeader())
	r.Header().Del("Content-Length")
	// No body follows, because middleware may have set an encoding.
	r.ResponseWriter.WriteHeader(cmp.Or(statusOf[remote.Reason(facts.Get("reason"))], http.StatusServiceUnavailable))
}

// sendAll passes all that is held to the server. An error says that nothing more may be written.
func (r *response) sendAll() error { return r.send(len(r.body)) }

// send passes the held status and the first n held bytes to the server.
func (r *response) send(n int) error {
	r.handleLateError()
	if r.state == replaced || r.state == broken {
		return errReplaced
	}
	if r.state == buffering {
		r.state = sent
		if !maps.EqualFunc(r.Header(), r.header, slices.Equal) {
			defer maps.Copy(r.Header(), r.rewindHeader())
		}
		if r.status != implicitStatus {
			r.ResponseWriter.WriteHeader(r.status)
		}
	}
	if n == 0 {
		return nil
	}
	_, err := r.ResponseWriter.Write(r.body[:n])
	r.body = slices.Delete(r.body, 0, n)
	return err
}

// rewindHeader makes the header what it was at the status. It returns the later header, which may
// have trailers.
func (r *response) rewindHeader() http.Header {
	header := r.Header()
	later := maps.Clone(header)
	clear(header)
	maps.Copy(header, r.header)
	return later
}

// serve calls next, and ends its response.
func (r *response) serve(next http.Handler, req *http.Request) {
	defer func() {
		if r.state == sent { // if next has panicked, whoever recovers ends the response as complete
			_ = r.sendAll()
		}
		r.returned = true
		r.body = nil
		if r.state == buffering { // next has panicked, and whoever recovers may answer
			r.state = unstarted
		}
	}()
	next.ServeHTTP(r.writer(), req)
	_ = r.sendAll()
	if r.state == broken {
		panic(http.ErrAbortHandler)
	}
}
