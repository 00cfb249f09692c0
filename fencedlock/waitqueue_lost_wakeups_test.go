package fencedlock

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
	"github.com/fenced-go/fenced/internal/testenv"
)

// lossy is a Redis backend that drops every nth wake-up message.
type lossy struct {
	*redisnode.Node
	every int64
	sent  *atomic.Int64
}

func (b lossy) Subscribe(ctx context.Context, name string) (backend.Subscription, error) {
	c, err := b.Node.Subscribe(ctx, name)
	if err != nil {
		return nil, err
	}
	return lossyChannel{c, b}, nil
}

type lossyChannel struct {
	backend.Subscription
	b lossy
}

func (c lossyChannel) Receive() (backend.Event, error) {
	event, err := c.Subscription.Receive()
	if event.Payload != "" && c.b.sent.Add(1)%c.b.every == 0 {
		return backend.Event{}, err
	}
	return event, err
}

func TestLockGoesAroundWhenWakeUpsAreLost(t *testing.T) {
	t.Parallel()
	const enough = 24 // three acquisitions per Locker
	srv := testenv.NewRedis(t)
	for name, every := range map[string]int64{"a fifth": 5, "all": 1} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		var sent, turns, last atomic.Int64
		var wg sync.WaitGroup
		for range 8 {
			rdb := redis.NewClient(&redis.Options{Addr: srv.DirectAddr()})
			o, err := (&Options{TTL: 10 * time.Second}).complete()
			if err != nil {
				t.Fatal(err)
			}
			l := newLocker(lossy{redisnode.New(rdb, backendtest.Timeouts, redisnode.Durability{}), every, &sent}, nil, o, clock.New())
			wg.Go(func() {
				defer func() { _ = rdb.Close() }()
				defer func() { _ = l.Close() }()
				for {
					k, err := l.Acquire(ctx, "r", nil)
					if err != nil {
						if !errors.Is(err, context.Canceled) {
							t.Errorf("Acquire: %v", err)
						}
						return
					}
					if prev := last.Swap(k.Fence().ID); prev >= k.Fence().ID {
						t.Errorf("fence %d after %d", k.Fence().ID, prev)
					}
					// Count acquisitions only after the first wake-up has been dropped.
					if sent.Load() >= every && turns.Add(1) == enough {
						cancel()
					}
					pass(time.Millisecond)
					if err := k.Release(t.Context()); err != nil {
						t.Errorf("Release: %v", err)
					}
				}
			})
		}
		wg.Wait()
		cancel()
		if turns.Load() < enough || sent.Load() < every {
			t.Errorf("%s lost: %d turns, %d wake-ups", name, turns.Load(), sent.Load())
		}
	}
}
