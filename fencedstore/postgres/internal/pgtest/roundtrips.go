package pgtest

import (
	"context"
	"net"
	"sync"
	"testing"
)

// RoundTrips counts round trips on the wire: writes that follow a read.
type RoundTrips struct {
	mu    sync.Mutex
	wrote bool
	n     int
}

// Dial is a DialFunc of pgx whose connections are counted.
func (c *RoundTrips) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, network, addr)
	return tripConn{conn, c}, err
}

// Count counts the round trips of call, which ran once before so that the
// connection knows its statements.
func (c *RoundTrips) Count(tb testing.TB, call func() error) int {
	tb.Helper()
	for range 2 {
		c.mu.Lock()
		c.n = 0
		c.mu.Unlock()
		if err := call(); err != nil {
			tb.Fatal(err)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.n
}

type tripConn struct {
	net.Conn
	c *RoundTrips
}

func (t tripConn) Write(b []byte) (int, error) {
	t.c.mu.Lock()
	if !t.c.wrote {
		t.c.n++
	}
	t.c.wrote = true
	t.c.mu.Unlock()
	return t.Conn.Write(b)
}

func (t tripConn) Read(b []byte) (int, error) {
	n, err := t.Conn.Read(b)
	if n > 0 {
		t.c.mu.Lock()
		t.c.wrote = false
		t.c.mu.Unlock()
	}
	return n, err
}
