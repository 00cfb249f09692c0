package sqldriver

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/internal/outlive"
)

// Grace is how long a call may wait for the server after its context has ended. An answer within
// that time is still the call's result.
const Grace = 5 * time.Second

// IgnoresContext reports whether the driver can go on reading without limit after a context has
// ended. lib/pq only sends one cancel request. pgdriver heeds only deadlines, and not in every call.
func (c Conn) IgnoresContext() bool {
	name := c.Package()
	return name == LibPQ || name == Pgdriver
}

// CloseIfStuck starts a watchdog for drivers that ignore context cancellation (see
// [Conn.IgnoresContext]). Once done is closed, the watchdog waits out the [Grace] period, and then
// closes the connection to unblock the caller. It is a no-op for other drivers, which do not allow
// Close during a read.
//
// Call stop exactly once. After stop returns, the watchdog no longer touches the connection.
func (c Conn) CloseIfStuck(done <-chan struct{}) (stop func()) {
	if done == nil || !c.IgnoresContext() {
		return func() {}
	}
	// The channel is unbuffered, so stop blocks until the goroutine receives from it. That keeps
	// stop from returning while c.Close is running.
	stopped := make(chan struct{})
	go func() {
		select {
		case <-done:
		case <-stopped:
			return
		}
		select {
		case <-time.After(Grace):
			_ = c.Close()
			<-stopped
		case <-stopped:
		}
	}()
	return func() { stopped <- struct{}{} }
}

// CancelAfter returns a child of ctx. When the other context ends, a grace period starts, after
// which the child is canceled.
func CancelAfter(ctx, other context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(other, func() { time.AfterFunc(grace, cancel) })
	return ctx, func() {
		stop()
		cancel()
	}
}

// RunWithGrace executes query even if ctx has ended. Once ctx has ended, the server has the grace
// period to answer. After that, the driver closes the connection.
func (c Conn) RunWithGrace(ctx context.Context, grace time.Duration, query string) error {
	ctx, stop := outlive.Context(ctx, grace, nil)
	defer stop()
	return c.Run(ctx, query)
}
