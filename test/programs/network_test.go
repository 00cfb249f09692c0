package programs_test

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"time"
)

// fault is a network failure at the nth request of a step. Counting requests, not time, keeps it
// reproducible under load.
type fault struct {
	kind    faultKind
	request int // n, counted from 1
}

type faultKind string

const (
	loseRequest faultKind = "lose-request" // the connection is reset before the server gets the request
	loseReply   faultKind = "lose-reply"   // the server replies, but the client sees a reset
	cancelCall  faultKind = "cancel-call"  // the context ends when the request is sent
)

// network is the dialer of the handles under test. Its connections inject the armed fault.
type network struct{ armed atomic.Pointer[armedFault] }

type armedFault struct {
	fault
	cancel   func()
	requests atomic.Int32
}

func (n *network) DialContext(ctx context.Context, _, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if tcp, ok := conn.(*net.TCPConn); ok {
		return &faultyConn{TCPConn: tcp, network: n}, nil
	}
	return nil, err
}

func (n *network) Dial(kind, addr string) (net.Conn, error) {
	return n.DialContext(background, kind, addr)
}

func (n *network) DialTimeout(kind, addr string, _ time.Duration) (net.Conn, error) {
	return n.Dial(kind, addr)
}

type faultyConn struct {
	*net.TCPConn
	network    *network
	losesReply atomic.Bool
}

func (c *faultyConn) Write(b []byte) (int, error) {
	if f := c.network.armed.Load(); f != nil && int(f.requests.Add(1)) == f.request {
		switch f.kind {
		case loseRequest:
			return 0, c.reset("write")
		case loseReply:
			c.losesReply.Store(true)
		case cancelCall:
			defer f.cancel()
		}
	}
	return c.TCPConn.Write(b)
}

func (c *faultyConn) Read(b []byte) (int, error) {
	n, err := c.TCPConn.Read(b)
	if c.losesReply.Load() {
		return 0, c.reset("read")
	}
	return n, err
}

func (c *faultyConn) reset(op string) error {
	_ = c.Close()
	return &net.OpError{Op: op, Net: "tcp", Err: syscall.ECONNRESET}
}
