// Package task tracks background goroutines so that their owner can shut down.
package task

import (
	"context"
	"sync"
	"time"
)

// Group is a set of goroutines with a stop signal. It is safe for concurrent use.
type Group struct {
	mu   sync.Mutex // keeps Group.Go from starting a goroutine after Stop
	stop chan struct{}
	wg   sync.WaitGroup
}

// NewGroup returns a running Group. To shut it down, call Stop and then Wait.
func NewGroup() *Group { return &Group{stop: make(chan struct{})} }

// Go runs f on a goroutine that Wait waits for. After Stop it runs f on the caller's
// goroutine, so that clean-up still happens.
func (g *Group) Go(f func()) {
	g.mu.Lock()
	if g.Stopped() {
		g.mu.Unlock()
		f()
		return
	}
	g.wg.Go(f)
	g.mu.Unlock()
}

// Stop closes Done, and reports whether this was the first call.
func (g *Group) Stop() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.Stopped() {
		return false
	}
	close(g.stop)
	return true
}

// Done returns the channel that Stop closes.
func (g *Group) Done() <-chan struct{} { return g.stop }

// WithTimeout returns a context that ends after d, or with Stop.
func (g *Group) WithTimeout(d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	go func() {
		select {
		case <-g.stop:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// Stopped reports whether Stop was called.
func (g *Group) Stopped() bool {
	select {
	case <-g.stop:
		return true
	default:
		return false
	}
}

// Wait waits for the goroutines. Call it after Stop.
func (g *Group) Wait() { g.wg.Wait() }

// Notify sends on c unless its buffer is full.
func Notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
