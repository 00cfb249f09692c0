package main

import (
	"context"
	"net"
	"strconv"
	"sync/atomic"
	"time"
)

// wire counts the Redis commands sent over the connections that it dials. It parses the protocol,
// so it works with any client library and with pipelining.
type wire struct{ sent atomic.Int64 }

func (w *wire) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	d := net.Dialer{Timeout: 5 * time.Second}
	c, err := d.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &wireConn{Conn: c, wire: w}, nil
}

// wireConn counts commands by parsing the RESP that the client writes. A command is "*<count>",
// followed by "$<length>" and the data of each argument.
type wireConn struct {
	net.Conn
	wire *wire
	line []byte // the incomplete header line so far
	skip int    // bytes left in the current argument
}

func (c *wireConn) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0; {
		if c.skip > 0 {
			n := min(c.skip, len(rest))
			c.skip, rest = c.skip-n, rest[n:]
			continue
		}
		c.line = append(c.line, rest[0])
		if rest[0] == '\n' {
			c.read(string(c.line))
			c.line = c.line[:0]
		}
		rest = rest[1:]
	}
	return c.Conn.Write(b)
}

func (c *wireConn) read(line string) {
	if line[0] == '*' {
		c.wire.sent.Add(1)
	}
	if line[0] == '$' && len(line) > 3 {
		n, _ := strconv.Atoi(line[1 : len(line)-2])
		c.skip = n + 2
	}
}
