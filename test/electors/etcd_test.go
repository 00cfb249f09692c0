package electors_test

import (
	"context"
	"errors"
	"net/url"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// leadWithEtcd wins an etcd election, and runs work for one term. docs/quorum.md shows it.
//
// It resigns by closing the term's session, because a failed Election.Resign or Campaign can leave
// its key behind for as long as the session lives.
func leadWithEtcd(ctx context.Context, client *clientv3.Client, name string, fencer *leader.Fencer, work workFunc) error {
	lease, err := client.Grant(ctx, int64(ttl.Seconds()))
	if err != nil {
		return err
	}
	session, err := concurrency.NewSession(client, concurrency.WithLease(lease.ID), concurrency.WithTTL(int(lease.TTL)))
	if err != nil {
		return err
	}
	defer func() { _ = session.Close() }() // resigns; if the request fails, the lease expires
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(session.Ctx(), cancel)

	election := concurrency.NewElection(session, "/"+url.PathEscape(name)) // unescaped, candidates for "a/b" would also run for "a"
	if err := election.Campaign(ctx, ""); err != nil {
		return err
	}
	return fencer.Do(ctx, confirmEtcd(client, election), work)
}

// confirmEtcd checks with a linearizable request that this candidate is still the leader.
func confirmEtcd(client *clientv3.Client, election *concurrency.Election) leader.ConfirmFunc {
	owned := clientv3.Compare(clientv3.CreateRevision(election.Key()), "=", election.Rev())
	return func(ctx context.Context) (bool, error) {
		// Keep the Get: without it, etcd may answer from one member's outdated state.
		resp, err := client.Txn(ctx).If(owned).Then(clientv3.OpGet(election.Key())).Commit()
		return err == nil && resp.Succeeded, err
	}
}

func runScheduler(ctx context.Context, client *clientv3.Client, store fencedstore.Claimer, work workFunc) error {
	opts := &leader.Options{ClaimTimeout: 2 * ttl} // a leader that cannot claim the store in this time resigns
	fencer, err := leader.New("scheduler", []fencedstore.Claimer{store}, opts)
	if err != nil {
		return err
	}
	campaign(ctx, func(ctx context.Context) error { return leadWithEtcd(ctx, client, "scheduler", fencer, work) })
	return nil
}

func TestSchedulerOfTheManualWrites(t *testing.T) {
	t.Parallel()
	client := newEtcdClient(t, testenv.NewEtcd(t))
	store := memstore.New()
	ctx, cancel := context.WithTimeout(t.Context(), 10*ttl)
	defer cancel()
	result := errors.New("nobody was elected")
	must(t, runScheduler(ctx, client, store, func(ctx context.Context, f fencedstore.Fence) error {
		defer cancel()
		result = store.Write(ctx, f, "plan", nil)
		return result
	}))
	must(t, result)
}

func newEtcdClient(t *testing.T, addr string) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{addr}})
	must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func TestEtcd(t *testing.T) {
	t.Parallel()
	stoppedLeaderIsRefused(t, testenv.NewEtcd, func(ctx context.Context, addr string, fencer *leader.Fencer, work workFunc) error {
		client := newEtcdClient(t, addr)
		session, err := concurrency.NewSession(client, concurrency.WithTTL(int(ttl.Seconds())))
		must(t, err)
		election := concurrency.NewElection(session, "/scheduler")
		must(t, election.Campaign(ctx, ""))
		return fencer.Do(ctx, confirmEtcd(client, election), work)
	})
}

func TestEtcdRecipeRecovers(t *testing.T) {
	t.Parallel()
	addr := testenv.NewEtcd(t)
	candidate := func(t *testing.T, addr, name string) recipe {
		t.Helper()
		client := newEtcdClient(t, addr)
		return func(ctx context.Context, fencer *leader.Fencer, work workFunc) error {
			return leadWithEtcd(ctx, client, name, fencer, work)
		}
	}
	nestedNamesHaveALeaderEach(t, func(name string) recipe { return candidate(t, addr, name) })
	recovers(t, func(*testing.T) string { return addr }, candidate)
}
