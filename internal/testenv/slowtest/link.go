package slowtest

import (
	"context"
	"net"
	"sync/atomic"
	"time"
)

// Link delays the connections to a real server. A bubble's clock stands still while a goroutine
// waits for the network, so only the Link's delays take time. The clock would stand still for good
// if a client read from an idle connection, or if a request waited for a lock in the server.
//
// A Link is safe for concurrent use.
type Link struct {
	// Connect is how long a dial takes. Set it before the first dial.
	Connect time.Duration

	roundTrip atomic.Int64
}

// SetRoundTrip sets how long each later request waits for its reply.
func (l *Link) SetRoundTrip(d time.Duration) { l.roundTrip.Store(int64(d)) }

// Dial opens a connection over the link.
func (l *Link) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if err := Wait(ctx, l.Connect); err != nil {
		return nil, err
	}
	conn, err := new(net.Dialer).DialContext(context.WithoutCancel(ctx), network, addr)
	if err != nil {
		return nil, err
	}
	open, markClosed := context.WithCancel(context.Background())
	return &slowConn{Conn: conn, link: l, open: open, markClosed: markClosed}, nil
}

type slowConn struct {
	net.Conn

	link        *Link
	open        context.Context // ends at Close
	markClosed  context.CancelFunc
	awaitsReply atomic.Bool
}

func (c *slowConn) Write(b []byte) (int, error) {
	c.awaitsReply.Store(true)
	return c.Conn.Write(b)
}

func (c *slowConn) Read(b []byte) (int, error) {
	if c.awaitsReply.Swap(false) {
		_ = Wait(c.open, time.Duration(c.link.roundTrip.Load())) // after Close, the read below fails
	}
	return c.Conn.Read(b)
}

// Close also ends the delay of a read.
func (c *slowConn) Close() error {
	defer c.markClosed()
	return c.Conn.Close()
}
