// Package outlive tells when a context has ended, and lets a request wait for its answer beyond that.
package outlive

import (
	"context"
	"time"
)

// WriteGrace is how long a write that has been sent outlives its context. Cutting the write would
// leave its outcome unknown, which ends its locks.
const WriteGrace = time.Second

// Context returns a context that ends grace after ctx, with the values, error and cause of ctx. If
// ctx has already ended, the grace begins now. So check ctx first, unless the request must be sent
// anyway.
//
// isSent may be nil. Otherwise it is called on another goroutine when ctx ends, and there is no grace
// unless it returns true. A sender that makes isSent true, and then finds ctx alive, has the grace.
//
// Call stop when the request is over. It frees resources, but does not end the returned context.
func Context(ctx context.Context, grace time.Duration, isSent func() bool) (_ context.Context, stop func() bool) {
	if ctx.Done() == nil {
		return ctx, func() bool { return true }
	}
	c := &graceContext{parent: ctx}
	if deadline, ok := ctx.Deadline(); ok {
		c.deadline = time.Now().Add(max(time.Until(deadline), 0)).Add(grace)
	}
	c.life, c.cancel = context.WithCancelCause(context.Background())
	return c, context.AfterFunc(ctx, func() {
		if isSent != nil && !isSent() {
			c.end()
			return
		}
		time.AfterFunc(grace, c.end)
	})
}

// graceContext is the result of Context. A context from context.WithCancel would not do, because it
// would report the end of a deadline as context.Canceled.
type graceContext struct {
	parent   context.Context
	deadline time.Time       // some clients heed only deadlines
	life     context.Context // its cause is the parent's error
	cancel   context.CancelCauseFunc
}

func (c *graceContext) end() { c.cancel(c.parent.Err()) }

// Deadline implements context.Context.
func (c *graceContext) Deadline() (time.Time, bool) { return c.deadline, !c.deadline.IsZero() }

// Done implements context.Context.
func (c *graceContext) Done() <-chan struct{} { return c.life.Done() }

// Err implements context.Context.
func (c *graceContext) Err() error { return context.Cause(c.life) }

// Value implements context.Context.
func (c *graceContext) Value(key any) any { return c.parent.Value(key) }

// AfterFunc lets the package context watch c without a goroutine.
func (c *graceContext) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(c.life, f) }

// Ended returns ctx.Err(), or DeadlineExceeded if the deadline has passed but the context's timer
// has not fired yet. A socket can time out in that gap.
func Ended(ctx context.Context) error {
	if deadline, ok := ctx.Deadline(); ok && ctx.Err() == nil && !time.Now().Before(deadline) {
		return context.DeadlineExceeded
	}
	return ctx.Err()
}
