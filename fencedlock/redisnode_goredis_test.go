package fencedlock_test

import (
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/internal/testenv"
)

// These tests cover what differs between the supported versions of go-redis.

// A Ring has no redirects: a command at the wrong server would grant a held lock again.
func TestRingSendsEveryCommandToTheServerOfItsKey(t *testing.T) {
	t.Parallel()
	ring := redis.NewRing(&redis.RingOptions{Addrs: map[string]string{
		"a": testenv.NewRedis(t).Addr(), "b": testenv.NewRedis(t).Addr(),
	}})
	t.Cleanup(func() { _ = ring.Close() })
	holder, other := locker(t, ring, nil), locker(t, ring, nil)
	for i := range 30 {
		name := strconv.Itoa(i)
		k := acquire(t, holder, name)
		if _, err := other.TryAcquire(t.Context(), name, nil); !errors.Is(err, fencedlock.ErrHeld) {
			t.Fatalf("second acquire of %s: got %v, want ErrHeld", name, err)
		}
		if err := errors.Join(k.Renew(t.Context()), k.Release(t.Context())); err != nil {
			t.Fatal(err)
		}
	}
}

func TestClusterRedirectsNoCommand(t *testing.T) {
	t.Parallel()
	nodes := testenv.NewRedisCluster(t, 3)
	l := locker(t, cluster(t, nodes), nil)
	for i := range 30 {
		k := acquire(t, l, strconv.Itoa(i))
		if err := errors.Join(k.Renew(t.Context()), k.Release(t.Context())); err != nil {
			t.Fatal(err)
		}
	}
	for _, node := range nodes {
		if stats, _ := node.Do(t, "INFO", "errorstats").(string); strings.Contains(stats, "MOVED") {
			t.Errorf("%s redirected commands: %s", node.Addr(), stats)
		}
	}
}

func TestWaiterOnAClonedClientGetsTheLock(t *testing.T) {
	t.Parallel()
	rdb := client(t, testenv.NewRedis(t).Addr())
	holder, waiter := locker(t, rdb, nil), locker(t, rdb.WithTimeout(time.Minute), nil)
	held := acquire(t, holder, "r")
	acquired := make(chan error, 1)
	go func() {
		_, err := waiter.Acquire(t.Context(), "r", nil)
		acquired <- err
	}()
	testenv.Eventually(t, patience, "the waiter is queued", func() bool {
		status, err := holder.Inspect(t.Context(), "r")
		return err == nil && status.Queued == 1
	})
	if err := errors.Join(held.Release(t.Context()), <-acquired); err != nil {
		t.Fatal(err)
	}
}

// The pipeline gets no connection, because the server refuses the login.
func TestPipelineWithoutAConnectionReportsTheCause(t *testing.T) {
	t.Parallel()
	rdb := client(t, testenv.NewRedis(t).Addr(), func(o *redis.Options) { o.Username, o.Password = "unknown", "wrong" })
	l := locker(t, rdb, &fencedlock.Options{Durability: fencedlock.Durability{Replicas: 1}})
	if _, err := l.TryAcquire(t.Context(), "r", nil); !errors.Is(err, fencedlock.ErrConfig) {
		t.Errorf("got %v, want ErrConfig", err)
	}
}

// In go-redis 9.14 clones share the spare capacity of the list of hooks.
func TestNewKeepsTheHooksOfOtherClones(t *testing.T) {
	t.Parallel()
	rdb := client(t, testenv.NewRedis(t).Addr())
	for range 3 { // leaves room for a fourth
		rdb.AddHook(&seen{})
	}
	clone, hook := rdb.WithTimeout(time.Minute), &seen{}
	clone.AddHook(hook)
	locker(t, rdb, nil)
	clone.AddHook(&seen{}) // rebuilds the chain from the list
	if err := clone.Ping(t.Context()).Err(); err != nil || hook.single == 0 {
		t.Errorf("the hook saw %d commands, %v; want the ping", hook.single, err)
	}
}
