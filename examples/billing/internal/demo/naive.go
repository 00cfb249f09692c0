package demo

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

const naivePoll = 20 * time.Millisecond

// naiveLock is a common but broken lock: GET, then SET if the key is absent. It has three faults:
//   - Two workers can both GET before either SETs.
//   - The release deletes the key even if another worker now owns it.
//   - A holder can outlive the TTL and keep writing. The demo shows this fault.
type naiveLock struct {
	rdb *redis.Client
	ttl time.Duration
}

// Do has the signature of fencedlock's Do, so that the job runs unchanged. fn gets a zero fence.
func (l *naiveLock) Do(ctx context.Context, resource string, _ *fencedlock.AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	key := prefix + "naive:" + resource
	for {
		err := l.rdb.Get(ctx, key).Err()
		if errors.Is(err, redis.Nil) {
			break
		}
		if err != nil {
			return err
		}
		select {
		case <-time.After(naivePoll):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if err := l.rdb.Set(ctx, key, "locked", l.ttl).Err(); err != nil {
		return err
	}
	defer l.rdb.Del(context.WithoutCancel(ctx), key)
	return fn(ctx, fencedstore.Fence{})
}
