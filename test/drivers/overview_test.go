package drivers_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

// These tests run the examples in fencedstore/postgres/doc.go. The InTx example is in pgx_test.go.

func TestOverviewOfOpenSQLRuns(t *testing.T) {
	t.Parallel()
	ctx, url, rdb := t.Context(), database(t), redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	db, err := postgres.OpenSQL("pgx", url, nil)
	check(t, err)
	store, err := postgres.NewSQL(db, nil)
	check(t, err)
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	check(t, err)
	defer func() { _, _, _ = locker.Close(), db.Close(), rdb.Close() }()
	check(t, errorOf(db.ExecContext(ctx, "SELECT fencedstore.protect('account', 'account/7')")))
	err = locker.Do(ctx, "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		_, err := db.ExecContext(ctx, "UPDATE account SET balance = balance - 10 WHERE id = 7")
		return err
	})
	check(t, err)
	err = fencedlock.DoTx(ctx, locker, store, []string{"account/7"}, nil, func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "UPDATE account SET balance = balance - 10 WHERE id = 7")
		return err
	})
	check(t, err)
}

func TestOverviewOfRepoWithRuns(t *testing.T) {
	t.Parallel()
	pool := openPool(t, database(t))
	check(t, errorOf(pool.Exec(t.Context(), "CREATE TABLE invoice (id bigint, amount bigint); SELECT fencedstore.protect('invoice', 'account 7')")))
	store, err := postgres.New(pool, nil)
	check(t, err)
	repo := &InvoiceRepo{db: store.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})}
	check(t, repo.Save(fencedstore.NewContext(t.Context(), claimed(t, store, 5)), 1, 10))
}
