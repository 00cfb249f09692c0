// Package electors_test runs the recipes of docs/quorum.md. etcd and ZooKeeper are
// real servers. The Kubernetes API is a fake, under client-go's real leader election.
package electors_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

func TestMain(m *testing.M) { testenv.Main(m) }

const ttl = 4 * time.Second

type workFunc = func(context.Context, fencedstore.Fence) error

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, url string) (*postgres.Store, *leader.Fencer) {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), url)
	must(t, err)
	t.Cleanup(pool.Close)
	store, err := postgres.New(pool, nil)
	must(t, err)
	fencer, err := leader.New("scheduler", []fencedstore.Claimer{store}, nil)
	must(t, err)
	return store, fencer
}

// stoppedLeaderIsRefused pauses a leader's process until a successor is elected. When it resumes,
// the old leader must neither write nor get a new fence.
//
// lead() must not cancel the context of a deposed leader. That would stop the leader before it
// reaches the leadership check in Fencer.Do, which is under test.
func stoppedLeaderIsRefused(t *testing.T, start func(testing.TB) string, lead func(context.Context, string, *leader.Fencer, workFunc) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	run := func(elector, url, name string, meanwhile func()) (results []error) {
		store, fencer := open(t, url)
		err := lead(ctx, elector, fencer, func(leading context.Context, _ fencedstore.Fence) error {
			if len(results) == 0 {
				meanwhile()
			}
			_, err := store.RepoWith(nil).Exec(context.WithoutCancel(leading), "insert into log values ($1)", name)
			results = append(results, err)
			return err
		})
		return append(results, err)
	}
	if args := testenv.ChildArgs(); args != nil {
		if got := run(args[0], args[1], "stale", testenv.Stall); len(got) != 2 || !errors.Is(got[1], fencedstore.ErrStale) {
			t.Errorf("the stopped leader got %v, want the result of one write and then ErrStale", got)
		}
		return
	}
	server := testenv.SharedPostgres(t)
	db, elector := testdb.New(t, server), start(t)
	server.Do(t, db, "create table log (name text)")
	resume := testenv.StopChild(t, elector, server.DirectURL(db))
	if got := run(elector, server.DirectURL(db), "successor", resume); len(got) != 2 || got[1] != nil {
		t.Errorf("the successor got %v, want the result of one write and then nil", got)
	}
	if got := server.Do(t, db, "select string_agg(name, ' ') from log")[0][0]; got != "successor" {
		t.Errorf("writers: %s", got)
	}
}

func TestRawRevisionIsStaleAfterForget(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.SharedPostgres(t), t.Context()
	db := testdb.New(t, server)
	store, fencer := open(t, server.DirectURL(db))
	must(t, store.Claim(ctx, fencedstore.Fence{Resource: "other", ID: time.Now().Add(-48 * time.Hour).UnixMicro(), Holder: "h"}))
	server.Do(t, db, "update fencedstore.fence set claimed_at = now() - interval '2 days'")
	_, err := store.Forget(ctx, time.Hour, nil)
	must(t, err)
	if err := store.Claim(ctx, fencedstore.Fence{Resource: "scheduler", ID: 4711, Holder: "h"}); !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("a revision as ID: got %v, want ErrStale", err)
	}
	_, err = fencer.Claim(ctx, func(context.Context) (bool, error) { return true, nil })
	must(t, err)
}
