package fencedlock_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/internal/testenv"
)

// addClusterWorker creates the user that docs/redis.md prints for a Cluster.
func addClusterWorker(t *testing.T, nodes ...*testenv.Redis) {
	t.Helper()
	for _, n := range nodes {
		n.Do(t, testenv.PrintedUser(t, "worker", "a Cluster", "a Cluster on Redis 7")...)
	}
}

func asWorker(o *redis.ClusterOptions) { o.Username, o.Password = "worker", "PASSWORD" }

// workerFailover returns a Sentinel client whose users have only the ACL permissions that
// docs/redis.md lists.
func workerFailover(t *testing.T, g *testenv.Sentinels) *redis.Client {
	t.Helper()
	for _, n := range append([]*testenv.Redis{g.Master}, g.Replicas...) {
		n.Do(t, testenv.PrintedUser(t, "worker", "`ClientName`")...)
	}
	for _, s := range g.Sentinels {
		s.Do(t, testenv.PrintedUser(t, "watcher")...)
	}
	rdb := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName: testenv.SentinelMaster, SentinelAddrs: testenv.Addrs(g.Sentinels...), ClientName: "billing",
		Username: "worker", Password: "PASSWORD", SentinelUsername: "watcher", SentinelPassword: "PASSWORD",
	})
	t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

// wantNoDenial checks that the servers' ACL logs show no denied command, apart from optional ones
// that go-redis sends when it connects.
func wantNoDenial(t *testing.T, servers ...*testenv.Redis) {
	t.Helper()
	for _, srv := range servers {
		entries, _ := srv.Do(t, "ACL", "LOG").([]any)
		for _, entry := range entries {
			fields, _ := entry.([]any)
			denied := fields[slices.Index(fields, any("object"))+1]
			if denied != "client|setinfo" && denied != "client|maint_notifications" {
				t.Errorf("Redis has denied %v", denied)
			}
		}
	}
}

func TestPrintedRightsCoverTheOptionsOfTheClient(t *testing.T) {
	t.Parallel()
	use := func(t *testing.T, rdb redis.UniversalClient, servers ...*testenv.Redis) {
		t.Helper()
		k := acquire(t, locker(t, rdb, nil), "r")
		if err := k.Renew(t.Context()); err != nil {
			t.Errorf("Renew: %v", err)
		}
		release(t, k)
		wantNoDenial(t, servers...)
	}
	for row, option := range map[string]func(*redis.Options){
		"`DB` other than 0": func(o *redis.Options) { o.DB = 1 },
		"`ClientName`":      func(o *redis.Options) { o.ClientName = "billing" },
	} {
		t.Run(row, func(t *testing.T) {
			t.Parallel()
			srv := testenv.NewRedis(t)
			login := minimal(t, srv, "worker", "fenced:*")
			_, err := locker(t, client(t, srv.Addr(), login, option), nil).TryAcquire(t.Context(), "r", nil)
			if !errors.Is(err, fencedlock.ErrConfig) || !strings.Contains(fmt.Sprint(err), "docs/redis.md") {
				t.Errorf("without the row: got %v, want an ErrConfig that names docs/redis.md", err)
			}
			srv.Do(t, testenv.PrintedUser(t, "worker", row)...)
			srv.Do(t, "ACL", "LOG", "RESET")
			for _, protocol := range []int{2, 3} {
				use(t, client(t, srv.Addr(), login, option, func(o *redis.Options) { o.Protocol = protocol }), srv)
			}
		})
	}
	t.Run("RouteByLatency", func(t *testing.T) {
		testenv.SkipIfShort(t)
		t.Parallel()
		nodes := testenv.NewRedisCluster(t, 1)
		addClusterWorker(t, nodes...)
		use(t, cluster(t, nodes, asWorker, func(o *redis.ClusterOptions) { o.RouteByLatency = true }), nodes...)
	})
	t.Run("NewFailoverClusterClient", func(t *testing.T) {
		t.Parallel()
		g := testenv.NewSentinels(t, 0, 1)
		g.Master.Do(t, testenv.PrintedUser(t, "worker", "`redis.NewFailoverClusterClient`", "a Cluster on Redis 7")...)
		g.Sentinels[0].Do(t, testenv.PrintedUser(t, "watcher")...)
		rdb := redis.NewFailoverClusterClient(&redis.FailoverOptions{
			MasterName: testenv.SentinelMaster, SentinelAddrs: testenv.Addrs(g.Sentinels...), RouteByLatency: true,
			Username: "worker", Password: "PASSWORD", SentinelUsername: "watcher", SentinelPassword: "PASSWORD",
		})
		t.Cleanup(func() { _ = rdb.Close() })
		use(t, rdb, g.Master, g.Sentinels[0])
	})
	t.Run("SentinelUsername", func(t *testing.T) {
		t.Parallel()
		g := testenv.NewSentinels(t, 0, 1)
		use(t, workerFailover(t, g), g.Master, g.Sentinels[0])
	})
}

func TestSentinelKeepsThePrintedUserAfterARestart(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	sentinel := testenv.NewSentinels(t, 0, 1).Sentinels[0]
	sentinel.Do(t, testenv.PrintedUser(t, "watcher")...)
	sentinel.Do(t, "SENTINEL", "FLUSHCONFIG")
	sentinel.Kill(t)
	sentinel.Start(t)
	users, _ := sentinel.Do(t, "ACL", "USERS").([]any)
	if !slices.Contains(users, any("watcher")) {
		t.Errorf("got the users %v, want watcher among them", users)
	}
}
