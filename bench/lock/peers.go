package main

import (
	"context"
	"errors"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncpool "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"

	"github.com/fenced-go/fenced/fencedlock"
)

// ttl is the lock TTL of every variant. It is long enough that short holds need no renewal.
const ttl = 10 * time.Second

// pair acquires and then releases the named lock, which must be free.
type pair func(ctx context.Context, name string) error

func fenced(rdb *redis.Client) (pair, func() error, error) {
	l, err := fencedlock.New(rdb, &fencedlock.Options{TTL: ttl})
	if err != nil {
		return nil, nil, err
	}
	return func(ctx context.Context, name string) error {
		k, err := l.Acquire(ctx, name, nil)
		if err != nil {
			return err
		}
		return k.Release(ctx)
	}, l.Close, nil
}

func bsm(rdb *redis.Client) pair {
	c := redislock.New(rdb)
	return func(ctx context.Context, name string) error {
		k, err := c.Obtain(ctx, name, ttl, nil)
		if err != nil {
			return err
		}
		return k.Release(ctx)
	}
}

func redsyncPair(rdb *redis.Client) pair {
	rs := redsync.New(redsyncpool.NewPool(rdb))
	return func(ctx context.Context, name string) error {
		m := rs.NewMutex(name, redsync.WithExpiry(ttl))
		if err := m.LockContext(ctx); err != nil {
			return err
		}
		ok, err := m.UnlockContext(ctx)
		if err == nil && !ok {
			err = errNotHeld
		}
		return err
	}
}

// errStuck means that rueidislock kept waiting for a free lock until its context ended.
var errStuck = errors.New("rueidislock waits for a lock that is free")

// rueidisPair sets up rueidislock in its fastest configuration.
//
// If Redis takes longer than TryNextAfter to reply, rueidislock can hang on a free lock until the
// given context ends. A long TryNextAfter makes that rare.
func rueidisPair(bound context.Context, addr string) (pair, func() error, error) {
	l, err := rueidislock.NewLocker(rueidislock.LockerOption{
		KeyMajority: 1, NoLoopTracking: true,
		KeyValidity: ttl, ExtendInterval: ttl / 3, TryNextAfter: time.Second,
		ClientOption: rueidis.ClientOption{InitAddress: []string{addr}, ForceSingleClient: true},
	})
	if err != nil {
		return nil, nil, err
	}
	return func(_ context.Context, name string) error {
		_, release, err := l.WithContext(bound, name)
		if err != nil {
			return errors.Join(errStuck, err)
		}
		release()
		return nil
	}, func() error { l.Close(); return nil }, nil
}
