package fencedlock

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
	"github.com/fenced-go/fenced/internal/testenv"
)

// The clients' clocks are minutes apart, and jump. The lock must stay exclusive, and fences must
// rise.
func TestClocksOfClientsNeverMatter(t *testing.T) {
	t.Parallel()
	const enough = 100
	timeouts := backendtest.Timeouts
	timeouts.Command = 10 * time.Second // a busy machine must not fail a renewal
	srv := testenv.NewRedis(t)
	rdb := redis.NewClient(&redis.Options{Addr: srv.Addr()})
	defer func() { _ = rdb.Close() }()
	var inside, last, turns atomic.Int64
	var wg sync.WaitGroup
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i, ahead := range []time.Duration{-3 * time.Minute, 0, 3 * time.Minute} {
		s := newSkewed()
		s.step(ahead)
		l := testLocker(t, redisnode.New(rdb, timeouts, redisnode.Durability{}), s, &Options{TTL: 20 * time.Second})
		wg.Go(func() {
			defer func() { _ = l.Close() }()
			for turn := 1; ctx.Err() == nil; turn++ {
				k, err := l.Acquire(ctx, "r", nil)
				if err != nil {
					continue
				}
				if inside.Add(1) != 1 {
					t.Error("two holders at once")
				}
				if prev := last.Swap(k.Fence().ID); prev >= k.Fence().ID {
					t.Errorf("fence %d after %d", k.Fence().ID, prev)
				}
				turns.Add(1)
				if turn%10 == i {
					s.step([]time.Duration{10 * time.Minute, -10 * time.Minute}[turn%2])
				}
				if err := k.Renew(context.WithoutCancel(ctx)); err != nil {
					t.Errorf("Renew: %v", err)
				}
				inside.Add(-1)
				if err := k.Release(context.WithoutCancel(ctx)); err != nil {
					t.Errorf("Release: %v", err)
				}
				if turns.Load() >= enough {
					cancel()
				}
			}
		})
	}
	wg.Wait()
	if turns.Load() < enough {
		t.Errorf("only %d turns", turns.Load())
	}
}
