package s3test

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestProxyPassesOnARefusalThatInterruptsTheBody(t *testing.T) {
	t.Parallel()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	go refuseAndReset(listener)

	proxy := NewProxy(t, "http://"+listener.Addr().String())
	part := make([]byte, 5<<20)
	for range 20 {
		answer := httptest.NewRecorder()
		proxy.ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), http.MethodPut, proxy.URL, bytes.NewReader(part)))
		proxy.Take()
		if answer.Code != http.StatusNotFound {
			t.Fatalf("got status %d, want the server's 404", answer.Code)
		}
	}
}

// refuseAndReset answers each request without reading its body, so closing resets the connection.
func refuseAndReset(listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		_, _ = http.ReadRequest(bufio.NewReader(conn))
		_, _ = io.WriteString(conn, "HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
		_ = conn.Close()
	}
}
