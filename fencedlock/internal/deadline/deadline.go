// Package deadline provides contexts that time out Redis commands, usually without the cost of a
// timer.
//
// Most commands need no timer, because go-redis sets the deadline on the socket. These contexts
// start a timer only if go-redis has to wait for a free connection.
package deadline

import (
	"context"
	"sync"
	"time"
)

type lazyContext struct {
	context.Context
	deadline time.Time
	detached bool // ignores the parent's cancellation

	mu     sync.Mutex
	polled bool // Done was called
	// timer enforces the deadline while go-redis waits for a free connection. It is nil until then:
	// see Done.
	timer context.Context
}

// Within returns ctx with a deadline at most d from now.
func Within(ctx context.Context, d time.Duration) context.Context {
	at := time.Now().Add(d)
	if end, ok := ctx.Deadline(); ok && end.Before(at) {
		at = end
	}
	return &lazyContext{Context: ctx, deadline: at}
}

// Detach returns a context that times out after d. It has the values of ctx, but ignores its
// cancellation and deadline.
func Detach(ctx context.Context, d time.Duration) context.Context {
	return DetachUntil(ctx, time.Now().Add(d))
}

// DetachUntil is Detach with an absolute deadline.
func DetachUntil(ctx context.Context, at time.Time) context.Context {
	return &lazyContext{Context: ctx, deadline: at, detached: true}
}

// Arm returns a version of ctx whose Done channel reliably closes at the deadline. Call it before
// you block on a context from Within or Detach, because those start their timer lazily.
func Arm(ctx context.Context) (context.Context, context.CancelFunc) {
	c, lazy := ctx.(*lazyContext)
	switch {
	case !lazy:
		return context.WithCancel(ctx)
	case c.detached:
		return context.WithDeadline(context.WithoutCancel(c.Context), c.deadline)
	}
	return context.WithDeadline(c.Context, c.deadline)
}

// Run calls f on a new goroutine and reports whether it returned before ctx ended. If not,
// f keeps running, and what it writes must not be read.
func Run(ctx context.Context, f func()) bool {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

// Deadline returns the deadline without starting a timer.
func (c *lazyContext) Deadline() (time.Time, bool) { return c.deadline, true }

// Done starts the deadline's timer lazily, on its second call. go-redis makes the first call as a
// non-blocking check, which needs no timer. It calls again only if it must wait for a connection.
func (c *lazyContext) Done() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.polled && c.timer == nil {
		parent := c.source()
		if parent.Done() == nil {
			// The timer outlives the call, and reads its parent when it fires. By then, gin or Fiber
			// may have reused their context for another request. The timer does not need a parent
			// that cannot end. Fiber 2's c.Context() ends at shutdown, so callers must not pass it.
			parent = context.Background()
		}
		ctx, cancel := context.WithDeadline(parent, c.deadline.Add(-1))
		_ = cancel // no leak: the context is freed at its deadline
		c.timer = ctx
	}
	c.polled = true
	return c.source().Done()
}

// Err reports an exceeded deadline only if Done has started the timer.
func (c *lazyContext) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.source().Err()
}

// source returns the context to which Done and Err delegate. The caller must hold c.mu.
func (c *lazyContext) source() context.Context {
	switch {
	case c.timer != nil:
		return c.timer
	case c.detached:
		return context.Background()
	}
	return c.Context
}
