package testenv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Proxy is a TCP proxy that injects network faults. It listens on a fixed address on 127.0.0.1.
// Like TCP, it never drops data from an open connection: data sent during a [Proxy.Cut] is
// delivered after [Proxy.Heal], unless the connection has ended by then.
type Proxy struct {
	port     *Port
	upstream string

	mu       sync.Mutex
	changed  *sync.Cond
	listener net.Listener      // nil while refusing
	conns    map[net.Conn]bool // true after Silence
	fault    fault
	loss     *loss                // of the next reply to a certain request; may be nil
	observe  func(request []byte) // may be nil
	closed   chan struct{}
}

// fault is what the network does at this moment.
type fault struct {
	holdRequests, holdReplies bool
	delay                     time.Duration
}

// loss is an order of [Proxy.LoseReply] or [Proxy.CutRepliesAt].
type loss struct {
	text []byte
	cut  bool
	done chan struct{}
}

// dialWithin bounds the connection to the server behind the proxy.
const dialWithin = 5 * time.Second

// NewProxy relays to upstream, a host:port that need not listen yet.
func NewProxy(upstream string) (*Proxy, error) {
	port, err := NewPort()
	if err != nil {
		return nil, err
	}
	p := &Proxy{
		port: port, upstream: upstream,
		conns: make(map[net.Conn]bool), closed: make(chan struct{}),
	}
	p.changed = sync.NewCond(&p.mu)
	if err := p.open(); err != nil {
		port.Release()
		return nil, err
	}
	return p, nil
}

// Addr is where clients connect.
func (p *Proxy) Addr() string { return p.port.Addr() }

// Cut simulates a network partition by holding back traffic in both directions. Connections stay
// open, and clients can still connect to the proxy. Neither side receives data, or learns that its
// peer has closed the connection.
func (p *Proxy) Cut() { p.set(fault{holdRequests: true, holdReplies: true}) }

// CutRequests is like [Proxy.Cut], but holds back only the traffic to the server.
func (p *Proxy) CutRequests() { p.set(fault{holdRequests: true}) }

// CutReplies is like [Proxy.Cut], but holds back only the traffic to the clients. The server still
// executes commands, but the clients do not learn the outcome.
func (p *Proxy) CutReplies() { p.set(fault{holdReplies: true}) }

// Silence is like [Proxy.Cut], but only for the connections that are open now, as after a failover.
// New connections work. [Proxy.Heal] does not end the silence.
func (p *Proxy) Silence() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		p.conns[c] = true
	}
}

// Delay adds at least d to everything that is sent, each way.
func (p *Proxy) Delay(d time.Duration) { p.set(fault{delay: d}) }

// LoseReply drops the reply to the next request that contains text, on any connection. The server
// receives the request. When the server begins to reply, the proxy closes the returned channel and
// resets the connection. Other connections are not affected. If no request has matched yet, another
// call of LoseReply or [Proxy.CutRepliesAt] replaces this call.
//
// The protocol must be unencrypted, and clients must wait for each reply before they send the next
// request. The request that executes a prepared statement contains only the arguments, because the
// SQL is sent in an earlier request.
func (p *Proxy) LoseReply(text string) (lost <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.loss = &loss{text: []byte(text), done: make(chan struct{})}
	return p.loss.done
}

// CutRepliesAt applies [Proxy.CutReplies] as soon as a request contains text, as if the server
// froze at that request. It has the same limitations as [Proxy.LoseReply].
func (p *Proxy) CutRepliesAt(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.loss = &loss{text: []byte(text), cut: true}
}

// OnRequest sets a hook that the proxy calls with each chunk of data from any client, before it
// forwards the chunk. A chunk may be only part of a request. That connection forwards nothing to
// the server until fn returns. fn may call the proxy's methods. A nil fn removes the hook.
func (p *Proxy) OnRequest(fn func(request []byte)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.observe = fn
}

// Reset breaks every connection with a TCP reset. New ones are accepted.
func (p *Proxy) Reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resetAll()
}

// Refuse resets all connections and stops listening. After Refuse returns, new connections are
// refused.
func (p *Proxy) Refuse() {
	p.mu.Lock()
	defer p.mu.Unlock()
	closeIf(p.listener)
	p.listener = nil
	p.resetAll()
	// a child that is being started has a copy of the listener until its exec
	poll(dialWithin, func() bool { return refuses(p.Addr()) })
}

// refuses reports whether nobody listens at addr. A connection that is reset was still
// accepted.
func refuses(addr string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), dialWithin)
	defer cancel()
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err == nil {
		_ = c.Close()
	}
	return err != nil && !errors.Is(err, syscall.ECONNRESET)
}

// Heal removes all faults. The proxy delivers the data that it held back, and listens again if
// [Proxy.Refuse] was called.
func (p *Proxy) Heal() {
	p.set(fault{})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.loss = nil
	if p.listener != nil || p.isClosed() {
		return
	}
	var err error
	if !poll(dialWithin, func() bool { err = p.open(); return err == nil }) {
		panic(fmt.Sprintf("testenv: the port of a proxy cannot be opened again: %v", err))
	}
}

// Close ends the proxy and its connections.
func (p *Proxy) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isClosed() {
		return nil
	}
	close(p.closed)
	closeIf(p.listener)
	p.resetAll()
	p.changed.Broadcast()
	p.port.Release()
	return nil
}

func (p *Proxy) isClosed() bool {
	select {
	case <-p.closed:
		return true
	default:
		return false
	}
}

func (p *Proxy) set(f fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fault = f
	p.changed.Broadcast()
}

func (p *Proxy) open() error {
	l, err := listen(p.port.Addr())
	if err != nil {
		return err
	}
	p.listener = l
	go p.serve(l)
	return nil
}

func (p *Proxy) serve(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		go p.relay(c)
	}
}

// relay joins a client's connection with one to the server.
func (p *Proxy) relay(client net.Conn) {
	if !p.add(client) {
		return
	}
	defer p.drop(client)
	p.wait(func(f fault) bool { return f.holdRequests })
	ctx, cancel := context.WithTimeout(context.Background(), dialWithin)
	defer cancel()
	var d net.Dialer
	server, err := d.DialContext(ctx, "tcp", p.upstream)
	if err != nil {
		reset(client)
		return
	}
	if !p.add(server) {
		return
	}
	defer p.drop(server)
	var pumps sync.WaitGroup
	e := &exchange{proxy: p}
	pumps.Go(func() { p.pump(server, client, func(f fault) bool { return f.holdRequests }, e.passRequest) })
	pumps.Go(func() { p.pump(client, server, func(f fault) bool { return f.holdReplies }, e.passReply) })
	pumps.Wait()
}

// exchange watches one connection for [Proxy.LoseReply].
type exchange struct {
	proxy *Proxy
	tail  []byte               // of the requests so far: a text may come in pieces
	loss  atomic.Pointer[loss] // set once the request has come
}

func (e *exchange) passRequest(b []byte) bool {
	p := e.proxy
	if observe := p.observer(); observe != nil {
		observe(b)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.loss == nil {
		e.tail = nil
		return true
	}
	seen := slices.Concat(e.tail, b)
	e.tail = seen[max(0, len(seen)-len(p.loss.text)):]
	if !bytes.Contains(seen, p.loss.text) {
		return true
	}
	if p.loss.cut {
		p.fault = fault{holdReplies: true}
	} else {
		e.loss.Store(p.loss)
	}
	p.loss = nil
	return true
}

func (p *Proxy) observer() func([]byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.observe
}

func (e *exchange) passReply([]byte) bool {
	l := e.loss.Load()
	if l != nil {
		close(l.done)
	}
	return l == nil
}

// pump copies one direction until it ends, and passes the end on. It resets the connection
// if pass refuses what was read.
func (p *Proxy) pump(dst, src net.Conn, held func(fault) bool, pass func([]byte) bool) {
	buf := make([]byte, 32<<10)
	for {
		n, err := src.Read(buf)
		if !errors.Is(err, net.ErrClosed) {
			p.wait(func(f fault) bool { return held(f) || p.conns[src] })
		}
		if n > 0 {
			if !pass(buf[:n]) {
				reset(dst)
				reset(src)
				return
			}
			if _, err := dst.Write(buf[:n]); err != nil {
				reset(src)
				return
			}
		}
		if errors.Is(err, io.EOF) {
			closeWrite(dst)
			return
		}
		if err != nil {
			reset(dst)
			return
		}
	}
}

// wait returns when the delay has passed and the direction is not held. It calls held with p.mu
// locked.
func (p *Proxy) wait(held func(fault) bool) {
	p.mu.Lock()
	delay := p.fault.delay
	p.mu.Unlock()
	if delay > 0 {
		select {
		case <-time.After(delay):
		case <-p.closed:
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for held(p.fault) && !p.isClosed() {
		p.changed.Wait()
	}
}

// add remembers a connection for resets, or resets it if the port was closed since it was accepted.
func (p *Proxy) add(c net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isClosed() || p.listener == nil {
		reset(c)
		return false
	}
	p.conns[c] = false
	return true
}

func (p *Proxy) drop(c net.Conn) {
	_ = c.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, c)
}

func (p *Proxy) resetAll() {
	for c := range p.conns {
		reset(c)
	}
}

// reset closes a connection so that the other side gets a TCP reset.
func reset(c net.Conn) {
	if t, ok := c.(*net.TCPConn); ok {
		_ = t.SetLinger(0)
	}
	_ = c.Close()
}

func closeWrite(c net.Conn) {
	if t, ok := c.(*net.TCPConn); ok {
		_ = t.CloseWrite()
	}
}
