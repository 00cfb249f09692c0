package rehearsal

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// link injects network faults into the connections that it wraps: it can stall requests and drop
// replies. The zero value injects no faults.
type link struct {
	mu      sync.Mutex
	resumed chan struct{} // nil unless paused
	marker  []byte        // we drop the reply to a request that contains these bytes
	// hit is the set of servers that already got a request with marker, so that we drop only one
	// reply per server. While hit is nil, marker is ignored.
	hit         map[string]bool
	lostReplies atomic.Int64
}

func (l *link) wrap(conn net.Conn) net.Conn {
	return &linkConn{Conn: conn, link: l, closed: make(chan struct{})}
}

// pause holds back every request. Connections stay open, as those of a stopped process do.
func (l *link) pause() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.resumed == nil {
		l.resumed = make(chan struct{})
	}
}

// loseReply makes the next request that contains marker lose its reply, once for each server. The
// connection breaks when the reply arrives.
func (l *link) loseReply(marker string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.marker = []byte(marker)
	l.hit = map[string]bool{}
}

// heal ends all faults.
func (l *link) heal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.resumed != nil {
		close(l.resumed)
	}
	l.resumed = nil
	l.hit = nil
}

// faultsFor returns the faults to inject into a request. If resumed is not nil, the request must
// wait until it is closed. If lose is true, the reply must be dropped.
func (l *link) faultsFor(server net.Addr, request []byte) (resumed <-chan struct{}, lose bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	lose = l.hit != nil && !l.hit[server.String()] && bytes.Contains(request, l.marker)
	if lose {
		l.hit[server.String()] = true
	}
	return l.resumed, lose
}

type linkConn struct {
	net.Conn
	link          *link
	writeDeadline atomic.Pointer[time.Time]
	loseReply     atomic.Bool
	closed        chan struct{}
	closeOnce     sync.Once
}

// Write sends p. While the link is paused, it blocks up to the write deadline.
func (c *linkConn) Write(p []byte) (int, error) {
	resumed, lose := c.link.faultsFor(c.RemoteAddr(), p)
	if resumed != nil {
		var timeout <-chan time.Time
		if deadline := c.writeDeadline.Load(); deadline != nil && !deadline.IsZero() {
			timeout = time.After(time.Until(*deadline))
		}
		select {
		case <-resumed:
		case <-c.closed:
		case <-timeout:
			return 0, os.ErrDeadlineExceeded
		}
	}
	if lose {
		c.loseReply.Store(true)
	}
	return c.Conn.Write(p)
}

// Read implements net.Conn. To simulate a lost reply, it first reads the reply and then closes the
// connection, so the server has certainly processed the request.
func (c *linkConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && c.loseReply.Swap(false) {
		c.link.lostReplies.Add(1)
		_ = c.Close()
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

// SetDeadline implements net.Conn. It saves t, so that Write can time out during a simulated
// network stall.
func (c *linkConn) SetDeadline(t time.Time) error {
	c.writeDeadline.Store(&t)
	return c.Conn.SetDeadline(t)
}

// SetWriteDeadline implements net.Conn. It saves t, so that Write can time out during a simulated
// network stall.
func (c *linkConn) SetWriteDeadline(t time.Time) error {
	c.writeDeadline.Store(&t)
	return c.Conn.SetWriteDeadline(t)
}

// Close closes the connection, and unblocks a paused Write.
func (c *linkConn) Close() error {
	err := c.Conn.Close()
	c.closeOnce.Do(func() { close(c.closed) })
	return err
}
