package fencedlock_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// twoLockers starts a topology and returns two Lockers on it.
func twoLockers(t *testing.T, topology string) [2]*fencedlock.Locker {
	t.Helper()
	var rdb redis.UniversalClient
	switch topology {
	case "quorum":
		_, clients := several(t, 3)
		opts := &fencedlock.Options{NodesPersist: true}
		return [2]*fencedlock.Locker{quorum(t, clients, opts), quorum(t, clients, opts)}
	case "cluster":
		rdb = cluster(t, testenv.NewRedisCluster(t, 3))
	case "sentinel":
		rdb = failover(t, testenv.NewSentinels(t, 1, 1))
	case "ring":
		rdb = redis.NewRing(&redis.RingOptions{Addrs: map[string]string{"a": testenv.NewRedis(t).Addr(), "b": testenv.NewRedis(t).Addr()}})
	default:
		rdb = redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	}
	t.Cleanup(func() { _ = rdb.Close() })
	return [2]*fencedlock.Locker{locker(t, rdb, nil), locker(t, rdb, nil)}
}

func TestManyOnEveryTopology(t *testing.T) {
	t.Parallel()
	for _, topology := range []string{"single", "sentinel", "cluster", "ring", "quorum"} {
		t.Run(topology, func(t *testing.T) {
			t.Parallel()
			lockers := twoLockers(t, topology)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			contendInOppositeOrders(ctx, t, lockers)
			acquireTheMost(ctx, t, lockers)
		})
	}
}

func contendInOppositeOrders(ctx context.Context, t *testing.T, lockers [2]*fencedlock.Locker) {
	t.Helper()
	var inside atomic.Int32
	var wg sync.WaitGroup
	for i, order := range []string{"a b c", "c b a", "b a b", "c a"} {
		wg.Go(func() {
			for range 5 {
				err := lockers[i%2].DoMany(ctx, strings.Fields(order), nil, func(ctx context.Context, _ []fencedstore.Fence) error {
					defer inside.Add(-1)
					if inside.Add(1) != 1 {
						t.Error("two holders at once")
					}
					_, err := lockers[(i+1)%2].Acquire(ctx, "a", nil)
					return err
				})
				if !errors.Is(err, fencedlock.ErrReentrant) {
					t.Errorf("%s: got %v, want the ErrReentrant of the other Locker", order, err)
				}
			}
		})
	}
	wg.Wait()
}

func acquireTheMost(ctx context.Context, t *testing.T, lockers [2]*fencedlock.Locker) {
	t.Helper()
	names := make([]string, 2*fencedlock.MaxResources)
	for i := range names {
		names[i] = fmt.Sprint(i / 2)
	}
	set, err := lockers[0].AcquireMany(ctx, names, nil)
	if err != nil {
		t.Fatal(err)
	}
	if n := len(set.Fences()); n != fencedlock.MaxResources {
		t.Errorf("got %d fences", n)
	}
	if strings.Contains(fmt.Sprintf("%v %#v %s", set, set, set), set.Fences()[0].Holder) {
		t.Error("printing the set shows a holder")
	}
	if _, err := lockers[1].TryAcquire(ctx, "999", nil); !errors.Is(err, fencedlock.ErrHeld) {
		t.Errorf("got %v, want ErrHeld", err)
	}
	if err := set.Release(ctx); err != nil {
		t.Error(err)
	}
	if _, err := lockers[1].Acquire(ctx, "999", nil); err != nil {
		t.Errorf("after the release: %v", err)
	}
}
