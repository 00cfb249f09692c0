package locktest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/internal/testenv"
)

// The lock's scripts read a key and then extend it. If the key expired in between, they would
// confirm a lock that no longer exists.
func TestKeyExpiresOnlyBetweenScriptsAsInRedis(t *testing.T) {
	t.Parallel()
	const slowScript = `
		redis.call('SET', KEYS[1], 'value', 'PX', 1)
		for i = 1, 5000 do redis.call('GET', KEYS[1]) end
		return redis.call('EXISTS', KEYS[1])`
	for name, addr := range map[string]string{"locktest": locktest.Start(t).Addr(), "Redis": testenv.NewRedis(t).Addr()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rdb := redis.NewClient(&redis.Options{Addr: addr, ReadTimeout: time.Minute})
			defer func() { _ = rdb.Close() }()
			exists, err := rdb.Eval(t.Context(), slowScript, []string{"key"}).Bool()
			if err != nil || !exists {
				t.Errorf("the key exists at the script's end: got %t, %v, want true", exists, err)
			}
			eventually(t, "the key expires after the script", func() bool {
				count, err := rdb.Exists(t.Context(), "key").Result()
				return err == nil && count == 0
			})
		})
	}
}

func TestHeldSeesAnExpiryWithoutAnyCommand(t *testing.T) {
	t.Parallel()
	s := locktest.Start(t)
	key := fencedlock.DefaultPrefix + "{" + resource + "}:lock"
	if err := s.Client(t).Set(t.Context(), key, "holder:1:label", time.Millisecond).Err(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the lock expires", func() bool { return !s.Held(resource) })
}

func TestClockOfASynctestBubbleLeavesALeaseAlone(t *testing.T) {
	t.Parallel()
	s := locktest.Start(t)
	acquire(t, s.Locker(t, nil), resource)
	synctest.Test(t, func(*testing.T) { s.Held(resource) })
	if !s.Held(resource) {
		t.Error("the lock has expired, want it held")
	}
}
