package drivers_test

import (
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

func TestRecipeForNew2NoticesACancelledWaitForTheStandby(t *testing.T) {
	t.Parallel()
	// The standby does not exist. Claims wait for it despite synchronous_commit=local, and so hang.
	server := testenv.NewPostgres(t, "-c", "synchronous_standby_names=absent", "-c", "synchronous_commit=local")
	url := server.DirectURL("postgres")
	check(t, testdb.MigrateAndRun(url, time.Minute, "SELECT 1"))
	ctx := t.Context()

	var watched pgx.ConnConfig // if you have an OnNotice, set it here
	fencedpg.WatchReplication(&watched)

	var opts pgxpool.Options
	opts.Connection.OnNotice = watched.OnNotice
	pool, err := pgxpool.New2(ctx, url, opts)
	check(t, err)
	t.Cleanup(pool.Close)
	store, err := fencedpg.New(pool, nil)
	check(t, err)

	claimed := make(chan error, 1)
	go func() { claimed <- store.Claim(ctx, fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}) }()
	testenv.Eventually(t, time.Minute, "the claim's wait is cancelled", func() bool {
		return len(server.Do(t, "", "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")) > 0
	})
	if err := <-claimed; !errors.Is(err, fencedpg.ErrNotReplicated) {
		t.Errorf("got %v, want ErrNotReplicated", err)
	}
}
