package redisstore

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func storeBytes(t *testing.T, c redis.UniversalClient) (n int64) {
	t.Helper()
	keys, err := c.Keys(t.Context(), DefaultPrefix+"*").Result()
	wantErr(t, err, nil)
	for _, key := range keys {
		n += c.MemoryUsage(t.Context(), key, 0).Val()
	}
	return n
}

func TestReceiptsExpire(t *testing.T) {
	t.Parallel()
	clock, ctx := testenv.NewClock(t), t.Context()
	s, job := claimed(t, testenv.NewRedisWithClock(t, clock)), strings.Repeat("j", 100_000)
	for i := range 10 {
		f := fenceOn(fmt.Sprint("queue", i), 1)
		wantErr(t, errors.Join(s.Claim(ctx, f), s.client.RPush(ctx, f.Resource, job).Err()), nil)
		wantErr(t, s.Pipelined(ctx, f, func(p redis.Pipeliner) error { return p.LPop(ctx, f.Resource).Err() }), nil)
	}
	clock.Set(t, DefaultReceiptTTL+time.Second)
	if got := storeBytes(t, s.client); got > 5000 {
		t.Errorf("the store keeps %d bytes", got)
	}
}

func TestRetryAfterItsReceiptExpiredAppliesNothing(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.NewRedis(t), t.Context()
	direct, job := claimed(t, server), strings.Repeat("j", 100_000)
	wantErr(t, errors.Join(incr(ctx, direct, fence(1), "loads the script"), direct.client.RPush(ctx, "jobs", job, job).Err()), nil)
	dial := loseFirstReply(func([]byte) {
		testenv.Eventually(t, 5*time.Second, "the receipt expires", func() bool { return storeBytes(t, direct.client) < 5000 })
	})
	s := openWith(t, redis.NewClient(&redis.Options{Addr: server.Addr(), Dialer: dial}), &Options{ReceiptTTL: time.Millisecond})
	wantErr(t, s.Pipelined(ctx, fence(1), func(p redis.Pipeliner) error { return p.LPop(ctx, "jobs").Err() }), fencedstore.ErrUnknownOutcome)
	if got := server.Do(t, "LLEN", "jobs"); got != int64(1) {
		t.Errorf("%v jobs are left, want 1", got)
	}
}
