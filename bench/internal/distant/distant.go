// Package distant gives connections to a local server the latency of a network.
package distant

import (
	"context"
	"net"
	"runtime"
	"sync/atomic"
	"time"
)

// RoundTrip is what a connection adds to each request.
const RoundTrip = time.Millisecond

// Dial returns a connection that adds [RoundTrip] before each request. Writes with no read
// between them are one request. The wait spins, because timers take longer, so use it for one
// caller at a time.
func Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &conn{Conn: c}, nil
}

type conn struct {
	net.Conn
	sending atomic.Bool // pgx reads in the background during a slow write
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
