package electors_test

import (
	"context"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/internal/testenv"
)

func leadWithEtcd(ctx context.Context, session *concurrency.Session, fencer *leader.Fencer, work workFunc) error {
	election := concurrency.NewElection(session, "/scheduler")
	if err := election.Campaign(ctx, ""); err != nil {
		return err
	}
	defer func() { _ = election.Resign(ctx) }()
	owned := clientv3.Compare(clientv3.CreateRevision(election.Key()), "=", election.Rev())
	return fencer.Do(ctx, func(ctx context.Context) (bool, error) {
		// Keep the Get: etcd answers a transaction without operations from local state.
		resp, err := session.Client().Txn(ctx).If(owned).Then(clientv3.OpGet(election.Key())).Commit()
		return err == nil && resp.Succeeded, err
	}, work)
}

func TestEtcd(t *testing.T) {
	t.Parallel()
	stoppedLeaderIsRefused(t, testenv.NewEtcd, func(ctx context.Context, addr string, fencer *leader.Fencer, work workFunc) error {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{addr}, Context: ctx})
		must(t, err)
		defer func() { _ = client.Close() }()
		session, err := concurrency.NewSession(client, concurrency.WithTTL(int(ttl.Seconds())))
		must(t, err)
		return leadWithEtcd(ctx, session, fencer, work)
	})
}
