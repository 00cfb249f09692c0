package redisnode

import (
	"testing"

	"github.com/redis/go-redis/v9"
)

// countHooks reads private fields of go-redis. If a new version changes them, locks still work, but
// every command pays for a clone of the client.
func TestHooksCanBeCounted(t *testing.T) {
	t.Parallel()
	const addr = "127.0.0.1:0" // nothing is sent
	for _, rdb := range []redis.UniversalClient{
		redis.NewClient(&redis.Options{Addr: addr}),
		redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{addr}}),
		redis.NewRing(&redis.RingOptions{}),
	} {
		before := countHooks(rdb)
		rdb.AddHook(dialWrapper(func(next redis.DialHook) redis.DialHook { return next }))
		rdb.AddHook(&trips{})
		if added, foreign := countHooks(rdb)-before, countAppHooks(rdb); added != 2 || foreign != 1 {
			t.Errorf("%T: got %d new hooks, %d of the application; want 2 and 1", rdb, added, foreign)
		}
		_ = rdb.Close()
	}
}
