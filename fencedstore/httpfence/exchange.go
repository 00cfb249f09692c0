package httpfence

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore/remote"
)

// StatusError is a response that is neither a success nor a refusal.
type StatusError struct {
	// Code is the HTTP status.
	Code int
	// Header has the response's headers, such as Retry-After.
	Header http.Header
	// Body is the first 64 KiB of the response.
	Body []byte
}

func (e *StatusError) Error() string {
	return fmt.Sprintf("httpfence: status %d %s", e.Code, http.StatusText(e.Code))
}

// consume reads and closes resp, so that its connection can be used again.
func consume(resp *http.Response) *StatusError {
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	_ = resp.Body.Close()
	return &StatusError{Code: resp.StatusCode, Header: resp.Header, Body: body}
}

// attempts follows how often net/http may have sent a request.
type attempts struct {
	traced atomic.Bool // a custom transport may report nothing
	conns  atomic.Int32
}

func (a *attempts) trace() *httptrace.ClientTrace {
	return &httptrace.ClientTrace{
		GetConn: func(string) { a.traced.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { a.conns.Add(1) },
	}
}

func (a *attempts) none() bool { return a.traced.Load() && a.conns.Load() == 0 }

// exchange sends req with the call's fences, and turns refusals and unknown outcomes into errors.
func exchange(call remote.Call, req *http.Request, send func(*http.Request) (*http.Response, error)) (*http.Response, error) {
	var sent attempts
	writes := false
	if call.Header() != "" {
		writes = mayWrite(req)
		req = req.WithContext(httptrace.WithClientTrace(req.Context(), sent.trace()))
		req.Header = withFence(req.Header, call.Header())
	}
	resp, err := send(req)
	if err != nil && writes && (!sent.none() || req.Response != nil) {
		return nil, call.Unknown(err)
	}
	if err != nil || resp.StatusCode < http.StatusBadRequest {
		return resp, err
	}
	if writes && resp.StatusCode >= http.StatusInternalServerError {
		return nil, call.Unknown(consume(resp))
	}
	if err = call.DecodeError(resp.Header.Get(remote.ErrorHeader)); err == nil {
		return resp, nil
	}
	_ = consume(resp)
	if writes && sent.conns.Load() > 1 {
		return nil, call.Unknown(errors.New("it was sent again, and the copy was refused: " + err.Error()))
	}
	return nil, err
}

// mayWrite looks at the first request of a chain: a redirect can turn a POST into a GET.
func mayWrite(req *http.Request) bool {
	for req.Response != nil {
		req = req.Response.Request
	}
	return req.Method != "" && req.Method != http.MethodGet && req.Method != http.MethodHead && req.Method != http.MethodOptions
}
