package release_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/internal/testenv"
)

// checkQuorum checks that the current code understands the lock, waiter and quorum member list that
// an old version leaves on three Redis nodes.
func checkQuorum(t *testing.T, w writer) {
	t.Helper()
	ctx := t.Context()
	var nodes []redis.UniversalClient
	var addrs []string
	for range 4 {
		addr := testenv.NewRedis(t).DirectAddr()
		rdb := redis.NewClient(&redis.Options{Addr: addr})
		t.Cleanup(func() { _ = rdb.Close() })
		nodes, addrs = append(nodes, rdb), append(addrs, addr)
	}
	members, list := nodes[:3], strings.Join(addrs[:3], ",")
	holder := w.start(t, "hold", list, "r")
	id := holder.awaitID(t)
	awaitKey(t, members, "fenced:{r}:lock")
	waiter := w.start(t, "hold", list, "r")
	awaitKey(t, members, "fenced:{r}:waiters")
	awaitKey(t, members, "fenced:quorums")
	// The old version must have stored the quorum's member list. Check that before the current code
	// stores the same list.
	checkRegistration(t, nodes[1:], addrs[:3])

	holder.Kill(t)
	waiter.Pause(t)
	locker := newQuorum(t, members)
	if status, err := locker.Inspect(ctx, "r"); status.FenceID != id {
		t.Errorf("got %v, %v, want the release's fence %d", status, err, id)
	}
	for _, node := range members {
		check(t, node.Del(ctx, "fenced:{r}:lock").Err())
	}
	_, err := locker.TryAcquire(ctx, "r", nil)
	if held, ok := errors.AsType[*fencedlock.HeldError](err); !ok || held.Label != "released" {
		t.Fatalf("got %v, want that the free lock is kept for the release's waiter", err)
	}
	waiter.Resume(t)
	wantRising(t, id, waiter.finish(t))
}

// checkUsedTicket has an old version hand a lock over and release it. Node 0 misses this and still
// shows the lock as held. Then node 2 dies. TryAcquire must succeed, because node 1 has recorded
// the hand-over.
func checkUsedTicket(t *testing.T, w writer) {
	t.Helper()
	servers := []*testenv.Redis{testenv.NewRedis(t), testenv.NewRedis(t), testenv.NewRedis(t)}
	var nodes []redis.UniversalClient
	var addrs []string
	for _, server := range servers {
		rdb := redis.NewClient(&redis.Options{Addr: server.DirectAddr()})
		t.Cleanup(func() { _ = rdb.Close() })
		nodes = append(nodes, rdb)
		addrs = append(addrs, server.DirectAddr())
	}
	receiver := w.write(t, "used-ticket", strings.Join(addrs, ","))["receiver"]
	awaitKey(t, nodes[:1], "fenced:{r}:lock")
	awaitKey(t, nodes[1:], "fenced:{r}:passed")

	servers[2].Kill(t)
	lock, err := newQuorum(t, nodes).TryAcquire(t.Context(), "r", nil)
	check(t, err)
	wantRising(t, receiver.ID, lock.Fence().ID)
}

// checkRegistration creates a quorum on nodes, which overlap with the existing quorum at addrs.
// Check must warn about the overlap.
func checkRegistration(t *testing.T, nodes []redis.UniversalClient, addrs []string) {
	t.Helper()
	report, err := newQuorum(t, nodes).Check(t.Context())
	check(t, err)
	if want := fmt.Sprintf("%q", slices.Sorted(slices.Values(addrs))); !strings.Contains(report.String(), want) {
		t.Errorf("got no warning of the release's quorum %s:\n%s", want, report)
	}
}

func newQuorum(t *testing.T, nodes []redis.UniversalClient) *fencedlock.Locker {
	t.Helper()
	locker, err := fencedlock.NewQuorum(nodes, &fencedlock.Options{TTL: time.Hour, NodesPersist: true})
	check(t, err)
	t.Cleanup(func() { _ = locker.Close() })
	return locker
}

func awaitKey(t *testing.T, nodes []redis.UniversalClient, key string) {
	t.Helper()
	for _, node := range nodes {
		testenv.Eventually(t, time.Minute, "each node has "+key, func() bool { return node.Exists(t.Context(), key).Val() == 1 })
	}
}
