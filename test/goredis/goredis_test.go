// Package goredis_test tests fenced with go-redis features that a client must opt in to, such as
// AutoPipeliner.
package goredis_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/redisstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// patience is the timeout for events that a test expects.
const patience = 20 * time.Second

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newLocker(t *testing.T, rdb redis.UniversalClient, opts *fencedlock.Options) *fencedlock.Locker {
	t.Helper()
	l, err := fencedlock.New(rdb, opts)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func TestAutoPipelinerOnAClusterWritesButFailsCheck(t *testing.T) {
	t.Parallel()
	nodes := testenv.NewRedisCluster(t, 3)
	nodes[1].Do(t, "CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
	cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: testenv.Addrs(nodes...)})
	t.Cleanup(func() { _ = cluster.Close() })
	pipeliner, err := cluster.AutoPipeline()
	must(t, err)
	store, err := redisstore.New(pipeliner, nil)
	must(t, err)

	ctx := t.Context()
	for range 10 { // repeat, because each call may reach a different node
		err := store.Check(ctx)
		if !errors.Is(err, fencedstore.ErrInvalidArgument) && !errors.Is(err, redisstore.ErrEviction) {
			t.Fatalf("got %v, want a refusal of the client or of the node", err)
		}
	}
	f := fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}
	must(t, store.Claim(ctx, f))
	must(t, store.Pipelined(ctx, f, func(p redis.Pipeliner) error { return p.Incr(ctx, "{r}:n").Err() }))
}

func TestDeadlineHoldsOnAnAsyncAutoPipeliner(t *testing.T) {
	t.Parallel()
	server := testenv.NewRedis(t)
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ReadTimeout: time.Hour})
	t.Cleanup(func() { _ = rdb.Close() })
	pipeliner, err := rdb.AsyncAutoPipeline()
	must(t, err)
	l := newLocker(t, pipeliner, nil)
	held, err := l.Acquire(t.Context(), "held", nil)
	must(t, err)

	server.Proxy.Cut()
	defer server.Proxy.Heal()
	for name, call := range map[string]func(context.Context) error{
		"Renew":       held.Renew,
		"Acquire":     func(ctx context.Context) error { return errorOf(l.Acquire(ctx, "a", nil)) },
		"AcquireMany": func(ctx context.Context) error { return errorOf(l.AcquireMany(ctx, []string{"b", "c"}, nil)) },
		"Check":       func(ctx context.Context) error { return errorOf(l.Check(ctx)) },
		"Inspect":     func(ctx context.Context) error { return errorOf(l.Inspect(ctx, "held")) },
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		result := make(chan error, 1)
		go func() { result <- call(ctx) }()
		testenv.Eventually(t, patience, name+" returns", func() bool { return len(result) > 0 })
		if err := <-result; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: got %v, want the deadline", name, err)
		}
		cancel()
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestRenewalBesideAFullPoolLogsInWithAnEmptyPassword(t *testing.T) {
	t.Parallel()
	server := testenv.NewRedis(t)
	server.Do(t, "ACL", "SETUSER", "worker", "on", "nopass", "~*", "&*", "+@all")
	server.Do(t, "ACL", "SETUSER", "default", "-@scripting")
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), Username: "worker", AuthEmptyPassword: true, PoolSize: 1})
	t.Cleanup(func() { _ = rdb.Close() })
	held, err := newLocker(t, rdb, nil).Acquire(t.Context(), "r", nil)
	must(t, err)

	conn := rdb.Conn()
	defer func() { _ = conn.Close() }()
	must(t, conn.Ping(t.Context()).Err()) // occupies the pool's only connection
	must(t, held.Renew(t.Context()))
}

func TestListRefusesAnAutoPipelinerOnACluster(t *testing.T) {
	t.Parallel()
	cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: testenv.Addrs(testenv.NewRedisCluster(t, 3)...)})
	t.Cleanup(func() { _ = cluster.Close() })
	server := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	t.Cleanup(func() { _ = server.Close() })
	for rdb, want := range map[redis.UniversalClient]error{cluster: fencedlock.ErrConfig, server: nil} {
		pipeliner, err := rdb.AutoPipeline()
		must(t, err)
		for _, listErr := range newLocker(t, pipeliner, nil).List(t.Context(), "") {
			err = listErr
		}
		if !errors.Is(err, want) {
			t.Errorf("%T: got %v, want %v", rdb, err, want)
		}
	}
}
