package goredis_test

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/fencedstore/redisstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestHolderReadsPastTheClientSideCache(t *testing.T) {
	t.Parallel()
	server := testenv.NewRedis(t)
	rdb := redis.NewClient(&redis.Options{Addr: server.DirectAddr()})
	t.Cleanup(func() { _ = rdb.Close() })
	store, err := redisstore.New(rdb, nil)
	must(t, err)
	locker := newLocker(t, rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	text, err := fencedstore.Fence{Resource: "c", ID: 1, Holder: "caller"}.MarshalText()
	must(t, err)
	fencer, err := leader.New("d", []fencedstore.Claimer{store}, nil)
	must(t, err)
	isLeader := func(context.Context) (bool, error) { return true, nil }
	type readFunc func(ctx context.Context) error
	for name, hold := range map[string]func(read readFunc) error{
		"Do": func(read readFunc) error {
			return locker.Do(t.Context(), "a", nil, func(ctx context.Context, _ fencedstore.Fence) error { return read(ctx) })
		},
		"DoMany": func(read readFunc) error {
			return locker.DoMany(t.Context(), []string{"a", "b"}, nil, func(ctx context.Context, _ []fencedstore.Fence) error { return read(ctx) })
		},
		"Acquire": func(read readFunc) error {
			return readUnderAcquire(t, locker, read)
		},
		"a service": func(read readFunc) error {
			ctx, err := remote.NewContext(t.Context(), []string{string(text)})
			must(t, err)
			return read(ctx)
		},
		"another elector": func(read readFunc) error {
			return fencer.Do(t.Context(), isLeader, func(ctx context.Context, _ fencedstore.Fence) error { return read(ctx) })
		},
	} {
		cached := newStaleCache(t, server, name)
		must(t, hold(func(ctx context.Context) error {
			got, err := cached.Get(ctx, name).Result()
			if got != "new" {
				t.Errorf("%s: got %q, want the last holder's value", name, got)
			}
			return err
		}))
	}
}

func readUnderAcquire(t *testing.T, locker *fencedlock.Locker, read func(ctx context.Context) error) error {
	t.Helper()
	lock, err := locker.Acquire(t.Context(), "a", nil)
	must(t, err)
	defer func() { must(t, lock.Release(t.Context())) }()
	ctx, cancel := lock.Context(t.Context())
	defer cancel()
	return read(ctx)
}

// newStaleCache returns a client whose cache has the value "old" for key, while the server has "new".
// The client reads the invalidation only with its next command to the server.
func newStaleCache(t *testing.T, server *testenv.Redis, key string) *redis.Client {
	t.Helper()
	cached := redis.NewClient(&redis.Options{
		Addr:                  server.DirectAddr(),
		ClientSideCacheConfig: &redis.ClientSideCacheConfig{DrainInterval: time.Hour},
	})
	t.Cleanup(func() { _ = cached.Close() })
	server.Do(t, "SET", key, "old")
	must(t, cached.Get(t.Context(), key).Err())
	server.Do(t, "SET", key, "new")
	if got := cached.Get(t.Context(), key).Val(); got != "old" {
		t.Fatalf("got %q outside a lock, want a stale hit", got)
	}
	return cached
}
