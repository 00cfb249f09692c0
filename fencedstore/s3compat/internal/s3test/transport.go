package s3test

import (
	"context"
	"net"
	"net/http"
)

// newTransport returns a transport that delivers a server's early answer. versitygw refuses a part
// of an aborted upload at once, and resets the connection. net/http would mostly report the failed
// write, and drop the answer.
func newTransport() *http.Transport {
	return &http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return quietWriteConn{conn}, nil
	}}
}

// quietWriteConn leaves it to Read to report a broken connection.
type quietWriteConn struct{ net.Conn }

// Write implements [net.Conn].
func (c quietWriteConn) Write(b []byte) (int, error) {
	_, _ = c.Conn.Write(b)
	return len(b), nil
}
