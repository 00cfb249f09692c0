package locktest

import (
	"context"
	"crypto/fips140"
	"fmt"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"
)

// dial connects a client through a pipe, because the clock of a synctest bubble stands still while
// a goroutine waits for a socket.
//
// dial succeeds even if the server is closed, because go-redis sleeps after a failed dial. A
// subscription sleeps with its mutex locked, which also stops the clock. The pool sleeps in a
// goroutine that outlives the client, for which synctest.Test panics.
func (s *Server) dial(context.Context, string, string) (net.Conn, error) {
	clientEnd, serverEnd := net.Pipe()
	s.serve(&bufferedConn{Conn: serverEnd, lastWrite: new(sync.WaitGroup)})
	return clientConn{clientEnd}, nil
}

// accept serves the connections to the port, until the server is closed.
func (s *Server) accept() {
	for {
		conn, err := s.listener.Accept()
		if err != nil {
			return
		}
		s.serve(conn)
	}
}

// serve starts to answer the commands on conn. If the server is closed, serve closes conn.
func (s *Server) serve(conn net.Conn) {
	s.mini.Lock() // Close cancels mini.Ctx under this lock
	defer s.mini.Unlock()
	if s.mini.Ctx.Err() != nil {
		_ = conn.Close()
		return
	}
	// miniredis hashes scripts with SHA-1, which FIPS-only mode forbids. The connection's goroutines
	// inherit this exemption.
	fips140.WithoutEnforcement(func() { s.front.ServeConn(conn) })
}

// bufferedConn is the server's end of a pipe. As on a socket, a write does not wait for the client
// to read. Otherwise a long pipeline, or a subscriber that does not read, would block the server.
type bufferedConn struct {
	net.Conn
	lastWrite *sync.WaitGroup
}

// Write queues b behind the earlier writes. miniredis never calls Write concurrently.
func (c *bufferedConn) Write(b []byte) (int, error) {
	data, previous := slices.Clone(b), c.lastWrite
	c.lastWrite = new(sync.WaitGroup)
	c.lastWrite.Go(func() {
		previous.Wait()
		_, _ = c.Conn.Write(data) // if the pipe is closed, the server's read fails too
	})
	return len(b), nil
}

// clientConn is the client's end of a pipe.
type clientConn struct{ net.Conn }

// SetWriteDeadline reports a closed pipe as a refused dial, which tells a Locker that the request was
// not sent. go-redis calls this method before each request.
func (c clientConn) SetWriteDeadline(t time.Time) error {
	if err := c.Conn.SetWriteDeadline(t); err != nil {
		// go-redis unwraps the error of a handshake once.
		return fmt.Errorf("locktest: %w", &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED})
	}
	return nil
}
