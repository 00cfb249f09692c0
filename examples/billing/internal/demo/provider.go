package demo

import (
	"context"
	"net"
	"net/http"
	"sync"
)

// provider stands in for an email provider: it counts each idempotency key once, and sends nothing.
type provider struct {
	url    string
	server *http.Server

	mu       sync.Mutex
	keys     map[string]bool
	requests int
}

func newProvider(ctx context.Context) (*provider, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &provider{url: "http://" + l.Addr().String(), keys: map[string]bool{}}
	p.server = &http.Server{Handler: http.HandlerFunc(p.accept), ReadHeaderTimeout: connectTimeout}
	go func() { _ = p.server.Serve(l) }()
	return p, nil
}

func (p *provider) accept(_ http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.keys[r.Header.Get("Idempotency-Key")] = true
	p.requests++
}

func (p *provider) count() (delivered, dropped int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.keys), p.requests - len(p.keys)
}

func (p *provider) close() { _ = p.server.Close() }
