package httpfence

import (
	"bufio"
	"cmp"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/fenced-go/fenced/fencedstore/remote"
)

const (
	maxHeld  = 4096 // bytes of a body; the size of net/http's own buffer
	sniffLen = 512  // what net/http's ReadFrom copies before it sends the header

	implicitStatus = 0 // the handler has not called WriteHeader; some writers then detect the content type
)

var errReplaced = errors.New("httpfence: WriteError has ended the response")

type responseState int

const (
	unstarted responseState = iota
	held                    // the status and the body so far can still be taken back
	sent                    // passed to the server
	final                   // sent with an error, or hijacked: nothing is watched
	replaced                // an error was sent in place of the held response
	broken                  // an error came after the response was sent
)

// response keeps a late [WriteError] from being lost. It holds back the start of a response, to
// send the error instead; after that it aborts. It sees the error in the header map, which
// middleware between Require and the handler passes on.
type response struct {
	http.ResponseWriter
	state  responseState
	status int
	header http.Header // as of the status
	body   []byte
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
		r.noticeError()
	case status < http.StatusOK && status != http.StatusSwitchingProtocols:
		r.ResponseWriter.WriteHeader(status)
	case status >= http.StatusBadRequest && r.errorHeader() != "", status == http.StatusSwitchingProtocols:
		r.state = final
		r.ResponseWriter.WriteHeader(status)
	default:
		r.start(status)
	}
}

// start holds the status and the header, unless the response has already begun.
func (r *response) start(status int) {
	if r.state == unstarted {
		r.state, r.status, r.header = held, status, r.Header().Clone()
	}
	if r.returned { // nobody would send it later
		_ = r.release()
	}
	r.noticeError()
}

// Write implements http.ResponseWriter.
func (r *response) Write(p []byte) (int, error) {
	r.start(implicitStatus)
	if r.state == held && len(r.body)+len(p) <= r.room() {
		r.body = append(r.body, p...)
		return len(p), nil
	}
	if err := r.release(); err != nil {
		return 0, err
	}
	return r.ResponseWriter.Write(p)
}

// room is how much of the body is held. It leaves writes that must fail to the server.
func (r *response) room() int {
	if r.status == http.StatusNoContent || r.status == http.StatusNotModified {
		return 0
	}
	if length := r.header.Get("Content-Length"); length != "" {
		n, _ := strconv.Atoi(length)
		return min(n, maxHeld)
	}
	return maxHeld
}

// ReadFrom implements io.ReaderFrom, so that the server can use sendfile.
func (r *response) ReadFrom(src io.Reader) (int64, error) {
	start, err := io.Copy(struct{ io.Writer }{r}, io.LimitReader(src, sniffLen))
	if err != nil || start < sniffLen {
		return start, err
	}
	if err := r.release(); err != nil {
		return start, err
	}
	rest, err := io.Copy(r.ResponseWriter, src)
	return start + rest, err
}

// FlushError is what http.ResponseController calls.
func (r *response) FlushError() error {
	r.start(implicitStatus)
	if err := r.release(); err != nil {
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
	if err := h.release(); err != nil {
		return nil, nil, err
	}
	conn, rw, err := http.NewResponseController(h.ResponseWriter).Hijack()
	if err == nil {
		h.state = final
	}
	return conn, rw, err
}

func (r *response) errorHeader() string { return r.Header().Get(remote.ErrorHeader) }

// noticeError acts on a WriteError that came after the status.
func (r *response) noticeError() {
	if (r.state != held && r.state != sent) || r.errorHeader() == "" {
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

// release passes what is held to the server. An error says that nothing more may be written.
func (r *response) release() error {
	r.noticeError()
	if r.state == replaced || r.state == broken {
		return errReplaced
	}
	if r.state != held {
		return nil
	}
	r.state = sent
	// The server must see the header as it was at the status. What was set later may be a trailer.
	header, later := r.Header(), http.Header{}
	for name, values := range header {
		if !slices.Equal(values, r.header[name]) {
			later[name] = values
			delete(header, name)
		}
	}
	maps.Copy(header, r.header)
	defer maps.Copy(header, later)
	if r.status != implicitStatus {
		r.ResponseWriter.WriteHeader(r.status)
	}
	if len(r.body) == 0 {
		return nil
	}
	_, err := r.ResponseWriter.Write(r.body)
	return err
}

// serve calls next, and ends its response.
func (r *response) serve(next http.Handler, req *http.Request) {
	defer func() {
		r.returned = true
		if r.state == held { // next has panicked, and whoever recovers may answer
			r.state, r.body = unstarted, nil
		}
	}()
	next.ServeHTTP(r.writer(), req)
	_ = r.release()
	if r.state == broken {
		panic(http.ErrAbortHandler)
	}
}
