package mysql

import (
	"context"
	"sync/atomic"
)

// limiter is a semaphore that limits a store's claims to half of its pool's connections. Claiming
// many locks at once would otherwise take every connection that the server allows.
type limiter struct {
	permits atomic.Pointer[chan struct{}]
	// waiting counts the claims that have no connection yet.
	waiting atomic.Int64
}

// acquire waits for a permit, in FIFO order. If poolSize has changed, it first replaces the
// semaphore with one of the right size.
func (l *limiter) acquire(ctx context.Context, poolSize int) (release func(), err error) {
	size := max(poolSize/2, 1)
	if old := l.permits.Load(); old == nil || cap(*old) != size {
		l.permits.CompareAndSwap(old, new(make(chan struct{}, size)))
	}
	permits := *l.permits.Load()
	select {
	case permits <- struct{}{}:
		return func() { <-permits }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
