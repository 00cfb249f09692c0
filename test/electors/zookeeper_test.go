package electors_test

import (
	"context"
	"crypto/rand"
	"errors"
	"net/url"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/internal/testenv"
)

// leadWithZooKeeper wins a ZooKeeper lock, and runs work for one term. docs/quorum.md shows how to
// call it.
//
// When ctx ends, it resigns without waiting for work to return. The store refuses late writes once
// the next leader has claimed.
func leadWithZooKeeper(ctx context.Context, servers []string, acl []zk.ACL, name string, fencer *leader.Fencer, work workFunc) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Use a new session for each term. A failed Lock or Unlock can leave its node behind until the
	// session ends.
	conn, _, err := zk.Connect(servers, ttl, zk.WithLogInfo(false), zk.WithEventCallback(func(e zk.Event) {
		if e.State == zk.StateExpired {
			cancel()
		}
	}))
	if err != nil {
		return err
	}
	defer conn.Close()                 // resigns; if the request fails, the session expires
	context.AfterFunc(ctx, conn.Close) // zk.Lock takes no context

	// zk.Lock hides its node's name, so tag the node with a random value to find it later.
	path, term := "/"+url.PathEscape(name), rand.Text()
	if err := zk.NewLock(conn, path, acl).LockWithData([]byte(term)); err != nil {
		return err
	}
	return fencer.Do(ctx, confirmZooKeeper(conn, path, term), work)
}

// confirmZooKeeper checks that the lock node of this term still exists.
func confirmZooKeeper(conn *zk.Conn, path, term string) leader.ConfirmFunc {
	return func(context.Context) (bool, error) {
		nodes, _, err := conn.Children(path)
		for _, node := range nodes {
			data, _, err := conn.Get(path + "/" + node)
			if string(data) == term {
				// A ZooKeeper read may be stale, so confirm with a write.
				_, err = conn.Set(path+"/"+node, data, -1)
				return err == nil, err
			}
			if err != nil && !errors.Is(err, zk.ErrNoNode) {
				return false, err
			}
		}
		return false, err
	}
}

func TestZooKeeper(t *testing.T) {
	t.Parallel()
	stoppedLeaderIsRefused(t, testenv.NewZooKeeper, func(ctx context.Context, addr string, fencer *leader.Fencer, work workFunc) error {
		conn, _, err := zk.Connect([]string{addr}, ttl, zk.WithLogInfo(false))
		must(t, err)
		defer conn.Close()
		connected := func() {
			testenv.Eventually(t, time.Minute, "ZooKeeper answers", func() bool { _, _, err := conn.Exists("/"); return err == nil })
		}
		connected()
		term := rand.Text()
		must(t, zk.NewLock(conn, "/scheduler", zk.WorldACL(zk.PermAll)).LockWithData([]byte(term)))
		return fencer.Do(ctx, confirmZooKeeper(conn, "/scheduler", term), func(ctx context.Context, f fencedstore.Fence) error {
			// Wait for the reconnect, so that Do's next leadership check finds the lock gone
			// instead of getting a connection error.
			defer connected()
			return work(ctx, f)
		})
	})
}

func TestZooKeeperRecipeRecovers(t *testing.T) {
	t.Parallel()
	addr := testenv.NewZooKeeper(t)
	// A starting server may never answer a handshake, and zk's timeout is long. So retry with new
	// connections.
	testenv.Eventually(t, time.Minute, "ZooKeeper accepts sessions", func() bool {
		conn, _, err := zk.Connect([]string{addr}, ttl, zk.WithLogInfo(false))
		must(t, err)
		defer conn.Close()
		defer time.AfterFunc(time.Second, conn.Close).Stop()
		_, _, err = conn.Exists("/")
		return err == nil
	})
	candidate := func(_ *testing.T, addr, name string) recipe {
		return func(ctx context.Context, fencer *leader.Fencer, work workFunc) error {
			return leadWithZooKeeper(ctx, []string{addr}, zk.WorldACL(zk.PermAll), name, fencer, work)
		}
	}
	nestedNamesHaveALeaderEach(t, func(name string) recipe { return candidate(t, addr, name) })
	recovers(t, func(*testing.T) string { return addr }, candidate)
}
