// Package slowtest simulates slow servers and steady traffic on the clock of a testing/synctest
// bubble.
package slowtest

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Traffic is a series of calls that start on schedule, however slow the earlier calls are.
type Traffic struct {
	Calls    int
	Interval time.Duration // between the starts of two calls
	Timeout  time.Duration // of each call
}

// Run makes the calls, and returns how many have succeeded. It fails the test if a call returns an
// error other than context.DeadlineExceeded.
func (traffic Traffic) Run(tb testing.TB, call func(ctx context.Context, i int) error) int {
	tb.Helper()
	var served atomic.Int64
	var wg sync.WaitGroup
	for i := range traffic.Calls {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(tb.Context(), traffic.Timeout)
			defer cancel()
			err := call(ctx, i)
			if err == nil {
				served.Add(1)
			} else if !errors.Is(err, context.DeadlineExceeded) {
				tb.Errorf("call %d: got %v, want nil or DeadlineExceeded", i, err)
			}
		})
		time.Sleep(traffic.Interval)
	}
	wg.Wait()
	return int(served.Load())
}

// Wait returns nil after d, or the error of ctx if that ends first.
func Wait(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
