package electors_test

import (
	"context"
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/internal/testenv"
)

func leadWithZooKeeper(ctx context.Context, conn *zk.Conn, acl []zk.ACL, fencer *leader.Fencer, work workFunc) error {
	lock, term := zk.NewLock(conn, "/scheduler", acl), rand.Text() // zk.Lock hides its node's name
	if err := lock.LockWithData([]byte(term)); err != nil {
		return err
	}
	defer func() { _ = lock.Unlock() }()
	return fencer.Do(ctx, func(context.Context) (bool, error) {
		nodes, _, err := conn.Children("/scheduler")
		for _, node := range nodes {
			data, _, err := conn.Get("/scheduler/" + node)
			if string(data) == term {
				_, err = conn.Set("/scheduler/"+node, data, -1) // only writes are linearizable
				return err == nil, err
			}
			if err != nil && !errors.Is(err, zk.ErrNoNode) {
				return false, err
			}
		}
		return false, err
	}, work)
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
		return leadWithZooKeeper(ctx, conn, zk.WorldACL(zk.PermAll), fencer, func(ctx context.Context, f fencedstore.Fence) error {
			defer connected() // a new session must not pass for the expired one
			return work(ctx, f)
		})
	})
}
