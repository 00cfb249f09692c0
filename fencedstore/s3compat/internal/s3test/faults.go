package s3test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"
)

// Fault is what becomes of one request.
type Fault int

// The faults.
const (
	Pass      Fault = iota
	Strip           // executed without its If-* headers
	Say501          // not executed, 501
	Say409          // not executed, 409 ConditionalRequestConflict
	SayBusy         // not executed, 409 OperationAborted
	SayRaced        // not executed, 409 ConcurrentModification
	SayInUse        // not executed, 409 BucketNotEmpty
	Say429          // not executed, 429
	Say500          // not executed, 500
	Do500           // executed, 500
	DoReset         // executed, the connection is reset
	SayReset        // not executed, the connection is reset
	SayDenied       // not executed, 403
	Late            // the connection is reset, executed by deliver
	Hold            // executed once what after has asked for is done
	Stall           // executed, answered once what after has asked for is done
	Silent          // not executed, never answered
)

// conflicts are the codes of the faults that are a 409.
var conflicts = map[Fault]string{
	Say409: "ConditionalRequestConflict", SayBusy: "OperationAborted", SayRaced: "ConcurrentModification",
	SayInUse: "BucketNotEmpty",
}

// Request is what came in, for tests that look at the wire.
type Request struct {
	Method, Path, Query string
	Header              http.Header
	Body                []byte
	Status              int // of the store's own answer, 0 when there was none
}

// Proxy stands before an S3 server and does to a request what its rule says.
type Proxy struct {
	URL       string
	upstream  string
	transport *http.Transport

	Mu      sync.Mutex
	rule    func(r *Request) Fault
	then    func()
	Reply   func(r *Request, resp *Response)
	seen    []*Request
	waiting []func()
}

// Response is an answer of the store on its way back.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
}

// NewProxy starts a Proxy that passes everything.
func NewProxy(tb testing.TB, upstream string) *Proxy {
	tb.Helper()
	p := &Proxy{upstream: upstream, transport: newTransport()}
	tb.Cleanup(p.transport.CloseIdleConnections)
	srv := httptest.NewServer(p)
	tb.Cleanup(func() { srv.CloseClientConnections(); srv.Close() })
	p.URL = srv.URL
	return p
}

// Set changes the rule; nil passes everything.
func (p *Proxy) Set(rule func(r *Request) Fault) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.rule = rule
}

// Alter lets fn change the answers of the store; nil leaves them.
func (p *Proxy) Alter(fn func(r *Request, resp *Response)) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.Reply = fn
}

// Next lets the first of the following requests for which is says true suffer
// the faults, one each, and passes the others.
func (p *Proxy) Next(is func(r *Request) bool, faults ...Fault) {
	p.Set(func(r *Request) Fault {
		if len(faults) == 0 || !is(r) {
			return Pass
		}
		f := faults[0]
		faults = faults[1:]
		return f
	})
}

// After lets fn run once: before the next request that is on hold is executed,
// or when the next one that is reset or stalled has been dealt with and its
// caller has not heard of it yet.
func (p *Proxy) After(fn func()) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.then = fn
}

// meanwhile runs what after has asked for.
func (p *Proxy) meanwhile() {
	p.Mu.Lock()
	then := p.then
	p.then = nil
	p.Mu.Unlock()
	if then != nil {
		then()
	}
}

// Take returns the requests since the last call.
func (p *Proxy) Take() []*Request {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	seen := p.seen
	p.seen = nil
	return seen
}

// Deliver executes what was late, in order, and says how many.
func (p *Proxy) Deliver() int {
	p.Mu.Lock()
	waiting := p.waiting
	p.waiting = nil
	p.Mu.Unlock()
	for _, send := range waiting {
		send()
	}
	return len(waiting)
}

func (p *Proxy) note(r *Request) Fault {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.seen = append(p.seen, r)
	if p.rule == nil {
		return Pass
	}
	return p.rule(r)
}

// ServeHTTP implements [http.Handler].
func (p *Proxy) ServeHTTP(w http.ResponseWriter, in *http.Request) {
	body, err := io.ReadAll(in.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	r := &Request{Method: in.Method, Path: in.URL.Path, Query: in.URL.RawQuery, Header: in.Header.Clone(), Body: body}
	host, uri := in.Host, in.URL.RequestURI()
	ctx := context.WithoutCancel(in.Context())
	switch f := p.note(r); f {
	case Pass:
		p.forward(ctx, w, r, host, uri)
	case Strip:
		for name := range in.Header {
			if strings.HasPrefix(name, "If-") {
				r.Header.Del(name)
			}
		}
		p.forward(ctx, w, r, host, uri)
	case Say501:
		Answer(w, http.StatusNotImplemented, "NotImplemented")
	case Say409, SayBusy, SayRaced, SayInUse:
		Answer(w, http.StatusConflict, conflicts[f])
	case Say429:
		Answer(w, http.StatusTooManyRequests, "TooManyRequests")
	case Say500:
		Answer(w, http.StatusInternalServerError, "InternalError")
	case SayDenied:
		Answer(w, http.StatusForbidden, "AccessDenied")
	case Do500:
		p.forward(ctx, httptest.NewRecorder(), r, host, uri)
		Answer(w, http.StatusInternalServerError, "InternalError")
	case DoReset:
		p.forward(ctx, httptest.NewRecorder(), r, host, uri)
		p.meanwhile()
		panic(http.ErrAbortHandler)
	case Hold:
		p.meanwhile()
		p.forward(ctx, w, r, host, uri)
	case Stall:
		done := httptest.NewRecorder()
		p.forward(ctx, done, r, host, uri)
		p.meanwhile()
		maps.Copy(w.Header(), done.Header())
		w.WriteHeader(done.Code)
		_, _ = w.Write(done.Body.Bytes())
	case Silent:
		<-in.Context().Done()
	case SayReset:
		p.meanwhile()
		panic(http.ErrAbortHandler)
	case Late:
		p.Mu.Lock()
		p.waiting = append(p.waiting, func() { p.forward(ctx, httptest.NewRecorder(), r, host, uri) })
		p.Mu.Unlock()
		panic(http.ErrAbortHandler)
	}
}

// Answer writes an error of S3.
func Answer(w http.ResponseWriter, status int, code string) {
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code><Message>injected</Message></Error>", code)
}

// forward executes a request, whoever waits for its answer.
func (p *Proxy) forward(ctx context.Context, w http.ResponseWriter, r *Request, host, uri string) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	out, err := http.NewRequestWithContext(ctx, r.Method, p.upstream+uri, bytes.NewReader(r.Body))
	if err != nil {
		panic(err)
	}
	out.Header, out.Host = r.Header.Clone(), host
	resp, err := p.transport.RoundTrip(out)
	if err != nil {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	back := &Response{resp.StatusCode, resp.Header, body}
	p.Mu.Lock()
	r.Status = resp.StatusCode
	if p.Reply != nil {
		p.Reply(r, back)
	}
	p.Mu.Unlock()
	maps.Copy(w.Header(), back.Header)
	w.WriteHeader(back.Status)
	_, _ = w.Write(back.Body)
}

// Conditional reports whether a request is a conditional write.
func Conditional(r *Request) bool {
	return r.Method == http.MethodPut && (r.Header.Get("If-Match") != "" || r.Header.Get("If-None-Match") != "")
}

// Always makes every conditional write suffer f.
func Always(f Fault) func(p *Proxy) {
	return func(p *Proxy) {
		p.Set(func(r *Request) Fault {
			if Conditional(r) {
				return f
			}
			return Pass
		})
	}
}

// IsData reports whether r uploads data or a page.
func IsData(r *Request) bool { return r.Method == http.MethodPut && strings.Contains(r.Path, "/d/") }

// IsNoticeLook reports whether r is the look of a busy writer.
func IsNoticeLook(r *Request) bool {
	return r.Method == http.MethodHead && (strings.HasSuffix(r.Path, "/claim") || strings.HasSuffix(r.Path, "/write"))
}
