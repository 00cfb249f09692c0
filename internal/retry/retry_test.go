package retry

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestExponentialDoublesUpToItsLimit(t *testing.T) {
	t.Parallel()
	const first, limit = 4 * time.Millisecond, 500 * time.Millisecond
	want := first
	for n := range 100 { // far enough for a shift to overflow
		if got := Exponential(first, limit, n); got != want {
			t.Fatalf("after %d doublings: got %v, want %v", n, got, want)
		}
		want = min(2*want, limit)
	}
}

func TestWaitEndsWithItsContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		start := time.Now()
		for _, c := range []struct {
			wait, elapsed time.Duration
			want          bool
		}{
			{2 * time.Second, 2 * time.Second, true},
			{2 * time.Second, 3 * time.Second, false},
			{0, 3 * time.Second, false},
		} {
			got := Wait(ctx, c.wait)
			if got != c.want || time.Since(start) != c.elapsed {
				t.Errorf("wait of %v: got %t at %v, want %t at %v", c.wait, got, time.Since(start), c.want, c.elapsed)
			}
		}
	})
}
