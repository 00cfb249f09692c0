// Package rollout_test runs the steps of docs/moving.md with the real redsync and redislock.
package rollout_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	name     = "billing"
	patience = 30 * time.Second
)

// tryLock takes a redsync or redislock lock without waiting. unlock is nil if someone else holds
// the lock.
type tryLock func(ctx context.Context) (unlock func() error, err error)

func viaRedsync(servers []redis.UniversalClient) tryLock {
	var pools []redsyncredis.Pool
	for _, rdb := range servers {
		pools = append(pools, goredis.NewPool(rdb))
	}
	return func(ctx context.Context) (func() error, error) {
		mutex := redsync.New(pools...).NewMutex(name, redsync.WithExpiry(time.Minute))
		err := mutex.TryLockContext(ctx)
		if _, taken := errors.AsType[*redsync.ErrTaken](err); taken {
			return nil, nil
		}
		return func() error { _, err := mutex.UnlockContext(ctx); return err }, err
	}
}

func viaRedislock(servers []redis.UniversalClient) tryLock {
	return func(ctx context.Context) (func() error, error) {
		lock, err := redislock.Obtain(ctx, servers[0], name, time.Minute, nil)
		if errors.Is(err, redislock.ErrNotObtained) {
			return nil, nil
		}
		return func() error { return lock.Release(ctx) }, err
	}
}

func forEachLibrary(t *testing.T, test func(t *testing.T, servers []redis.UniversalClient, old tryLock)) {
	t.Helper()
	for _, c := range []struct {
		name    string
		servers int
		open    func([]redis.UniversalClient) tryLock
	}{{"redislock", 1, viaRedislock}, {"redsync", 1, viaRedsync}, {"redsync on three servers", 3, viaRedsync}} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			servers := make([]redis.UniversalClient, c.servers)
			for i := range servers {
				servers[i] = newRedis(t)
			}
			test(t, servers, c.open(servers))
		})
	}
}

func newRedis(t *testing.T) *redis.Client {
	t.Helper()
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).DirectAddr()})
	t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

func newLocker(t *testing.T, rdb redis.UniversalClient, opts *fencedlock.Options) *fencedlock.Locker {
	t.Helper()
	locker, err := fencedlock.New(rdb, opts)
	must(t, err)
	t.Cleanup(func() { _ = locker.Close() })
	return locker
}

// bridgingLocker returns a Locker that also takes the old library's lock, as in the first step of a
// rollout.
func bridgingLocker(t *testing.T, oldServers []redis.UniversalClient, store fencedstore.Claimer) *fencedlock.Locker {
	t.Helper()
	return newLocker(t, oldServers[0], &fencedlock.Options{
		Stores: []fencedstore.Claimer{store},
		Legacy: &fencedlock.Legacy{Servers: oldServers},
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func isFree(t *testing.T, old tryLock) bool {
	t.Helper()
	unlock, err := old(t.Context())
	must(t, err)
	if unlock != nil {
		must(t, unlock())
	}
	return unlock != nil
}

func TestWithoutLegacyBothLibrariesHoldOneName(t *testing.T) {
	t.Parallel()
	forEachLibrary(t, func(t *testing.T, servers []redis.UniversalClient, old tryLock) { //nolint:thelper // it is the test
		if unlock, err := old(t.Context()); unlock == nil || err != nil {
			t.Fatalf("the old lock was not taken: %v", err)
		}
		if _, err := newLocker(t, servers[0], nil).TryAcquire(t.Context(), name, nil); err != nil {
			t.Errorf("got %v, want no error: docs/moving.md says that both hold the name", err)
		}
	})
}

func TestNewHolderWaitsForAnOldOne(t *testing.T) {
	t.Parallel()
	forEachLibrary(t, func(t *testing.T, servers []redis.UniversalClient, old tryLock) { //nolint:thelper // it is the test
		unlock, err := old(t.Context())
		must(t, err)
		locker := bridgingLocker(t, servers, memstore.New())
		if _, err := locker.TryAcquire(t.Context(), name, nil); !errors.Is(err, fencedlock.ErrHeld) {
			t.Fatalf("beside an old holder: got %v, want ErrHeld", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		if _, err := locker.Acquire(ctx, name, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("beside an old holder: got %v, want to wait until the deadline", err)
		}
		must(t, unlock())
		_, err = locker.Acquire(t.Context(), name, nil)
		must(t, err)
	})
}

// The work lasts twice the TTL. The Locker must renew the old library's lock too, or a redsync or
// redislock client would get it.
func TestOldHolderStaysOutOfWorkThatOutlastsTheTTL(t *testing.T) {
	t.Parallel()
	forEachLibrary(t, func(t *testing.T, servers []redis.UniversalClient, old tryLock) { //nolint:thelper // it is the test
		opts := &fencedlock.AcquireOptions{TTL: 2 * time.Second}
		must(t, bridgingLocker(t, servers, memstore.New()).Do(t.Context(), name, opts, func(ctx context.Context, _ fencedstore.Fence) error {
			for end := time.Now().Add(2 * opts.TTL); time.Now().Before(end) && testenv.Backoff(ctx); {
				if isFree(t, old) {
					return errors.New("an old holder got the lock")
				}
			}
			return nil
		}))
		testenv.Eventually(t, time.Second, "an old holder gets the released lock", func() bool { return isFree(t, old) })
	})
}

// counter detects overlapping lock holders. Its increment is deliberately not atomic.
type counter struct{ value, inside, overlaps atomic.Int64 }

func (c *counter) increment(ctx context.Context) {
	if c.inside.Add(1) > 1 {
		c.overlaps.Add(1)
	}
	read := c.value.Load()
	testenv.Backoff(ctx)
	c.value.Store(read + 1)
	c.inside.Add(-1)
}

type worker func(ctx context.Context, c *counter) error

func oldWorker(old tryLock) worker {
	return func(ctx context.Context, c *counter) error {
		for {
			// Retry after errors too: redsync returns one if no contender wins a majority.
			if unlock, err := old(ctx); unlock != nil && err == nil {
				c.increment(ctx)
				return unlock()
			}
			if !testenv.Backoff(ctx) {
				return ctx.Err()
			}
		}
	}
}

func newWorker(locker *fencedlock.Locker) worker {
	return func(ctx context.Context, c *counter) error {
		return locker.Do(ctx, name, nil, func(ctx context.Context, _ fencedstore.Fence) error {
			c.increment(ctx)
			return nil
		})
	}
}

// compete checks that workers exclude each other. Each worker gets two goroutines, so that a
// Locker's in-process queue is tested too.
func compete(t *testing.T, step string, workers ...worker) {
	t.Helper()
	const goroutines, rounds = 2, 10
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var c counter
	var wg sync.WaitGroup
	for i := range goroutines * len(workers) {
		wg.Go(func() {
			for range rounds {
				if err := workers[i%len(workers)](ctx, &c); err != nil {
					t.Errorf("%s, worker %d: %v", step, i, err)
				}
				testenv.Backoff(ctx)
			}
		})
	}
	wg.Wait()
	got, want := fmt.Sprint(c.value.Load(), c.overlaps.Load()), fmt.Sprint(goroutines*rounds*len(workers), 0)
	if got != want {
		t.Errorf("%s: the counter and the overlaps are %s, want %s", step, got, want)
	}
}

func TestEachStepOfTheRolloutHasOneHolder(t *testing.T) {
	t.Parallel()
	forEachLibrary(t, func(t *testing.T, servers []redis.UniversalClient, old tryLock) { //nolint:thelper // it is the test
		store := memstore.New()
		first, second := newWorker(bridgingLocker(t, servers, store)), newWorker(bridgingLocker(t, servers, store))
		final := newWorker(newLocker(t, servers[0], &fencedlock.Options{Stores: []fencedstore.Claimer{store}}))
		compete(t, "old and bridging", oldWorker(old), first, second)
		compete(t, "bridging and final", first, second, final)
	})
}

func TestQuorumOnTheServersOfRedsync(t *testing.T) {
	t.Parallel()
	servers := []redis.UniversalClient{newRedis(t), newRedis(t), newRedis(t)}
	locker, err := fencedlock.NewQuorum(servers, &fencedlock.Options{NodesPersist: true, Legacy: &fencedlock.Legacy{Servers: servers}})
	must(t, err)
	t.Cleanup(func() { _ = locker.Close() })
	compete(t, "old and bridging", oldWorker(viaRedsync(servers)), newWorker(locker))
}

// redsync polls, and gives up after 32 tries. Busy fenced workers must not starve it more than busy
// redsync workers do.
func TestRedsyncIsServedBesideBusyWorkersAsBesideItsOwn(t *testing.T) {
	t.Parallel()
	var served [3]int
	var wg sync.WaitGroup
	for i, lockers := range []int{0, 1, 3} {
		rdb := newRedis(t)
		old := redsyncJob(redsync.New(goredis.NewPool(rdb)))
		workers := []job{old, old, old}
		for w := range lockers {
			locker := bridgingLocker(t, []redis.UniversalClient{rdb}, memstore.New())
			for ; w < len(workers); w++ {
				workers[w] = func(ctx context.Context) error {
					return locker.Do(ctx, name, nil, func(context.Context, fencedstore.Fence) error { <-time.After(jobLength); return nil })
				}
			}
		}
		wg.Go(func() { served[i] = countServed(t.Context(), old, workers) })
	}
	wg.Wait()
	if served[0] < 10 || served[1] < served[0] || served[2] < served[0] {
		t.Errorf("of 20 requests, redsync served %d beside itself, %d beside one Locker and %d beside three", served[0], served[1], served[2])
	}
}

const jobLength = 20 * time.Millisecond

type job func(ctx context.Context) error

func redsyncJob(rs *redsync.Redsync) job {
	return func(ctx context.Context) error {
		mutex := rs.NewMutex(name)
		if err := mutex.LockContext(ctx); err != nil {
			return err
		}
		<-time.After(jobLength)
		_, err := mutex.UnlockContext(ctx)
		return err
	}
}

// countServed calls request 20 times while workers compete for the lock, and counts the successes.
func countServed(ctx context.Context, request job, workers []job) (served int) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for _, work := range workers {
		wg.Go(func() {
			for testenv.Backoff(ctx) {
				_ = work(ctx)
			}
		})
	}
	for range 20 {
		<-time.After(3 * jobLength)
		if request(ctx) == nil {
			served++
		}
	}
	return served
}

func TestLegacyAndObtainMultiExcludeEachOther(t *testing.T) {
	t.Parallel()
	rdb := newRedis(t)
	var opts fencedlock.Options
	oldServers := []redis.UniversalClient{rdb} // a client for each server of the old lock, with its database
	opts.Legacy = &fencedlock.Legacy{Servers: oldServers}
	locker := newLocker(t, rdb, &opts)

	ctx := t.Context()
	names := []string{"a", "b"}
	old, err := redislock.ObtainMulti(ctx, rdb, names, time.Minute, nil)
	must(t, err)
	if err := locker.TryDo(ctx, "b", nil, noWork); !errors.Is(err, fencedlock.ErrHeld) {
		t.Errorf("beside an old set: got %v, want ErrHeld", err)
	}
	must(t, old.Release(ctx))
	err = locker.Do(ctx, "b", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		_, err := redislock.ObtainMulti(ctx, rdb, names, time.Minute, nil)
		return err
	})
	if !errors.Is(err, redislock.ErrNotObtained) {
		t.Errorf("beside a new holder: got %v, want ErrNotObtained", err)
	}
}
