// Package distant simulates network latency on connections to a local server.
package distant

import (
	"context"
	"net"
	"runtime"
	"sync/atomic"
	"time"
)

// RoundTrip is the delay that a connection adds to each request.
const RoundTrip = time.Millisecond

// Dial returns a connection that waits for [RoundTrip] before each request. Consecutive writes
// count as one request.
//
// The wait is a busy loop, because timers overshoot. Concurrent requests would compete for the CPU,
// so avoid them.
func Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &conn{Conn: c}, nil
}

type conn struct {
	net.Conn
	sending atomic.Bool // atomic because pgx reads concurrently during a slow write
}

func (c *conn) Write(b []byte) (int, error) {
	if !c.sending.Swap(true) {
		for start := time.Now(); time.Since(start) < RoundTrip; {
			runtime.Gosched()
		}
	}
	return c.Conn.Write(b)
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.sending.Store(false)
	return n, err
}
