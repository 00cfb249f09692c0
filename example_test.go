package fenced_test

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// The README and docs/unit-tests.md show these functions, and the integration tests run them.

func installSchema(ctx context.Context, pool *pgxpool.Pool) error {
	db := stdlib.OpenDBFromPool(pool)
	_, err := migrate.Up(ctx, db)
	return errors.Join(err, db.Close())
}

// start is called once, when the service starts; Close the Locker when it ends.
func start(rdb redis.UniversalClient, pool *pgxpool.Pool) (*fencedlock.Locker, *postgres.Store, error) {
	store, err := postgres.New(pool, nil)
	if err != nil {
		return nil, nil, err
	}
	locker, err := fencedlock.New(rdb, &fencedlock.Options{
		Stores: []fencedstore.Claimer{store}, // each holder claims its fence here before it begins
		Logger: slog.Default(),
	})
	return locker, store, err
}

func bill(ctx context.Context, locker *fencedlock.Locker, store *postgres.Store) error {
	return locker.Do(ctx, "billing/2026-12", nil, func(ctx context.Context, f fencedstore.Fence) error {
		return store.InTx(ctx, f, func(tx pgx.Tx) error { // refused if somebody newer holds the lock
			_, err := tx.Exec(ctx, "INSERT INTO invoices SELECT '2026-12', id, usage FROM accounts ON CONFLICT DO NOTHING")
			return err
		})
	})
}

// saveAsStaleHolder has to return a fencedstore.ErrStale.
func saveAsStaleHolder(ctx context.Context, store *postgres.Store, save func(context.Context) error) error {
	older := fencedstore.Fence{Resource: "billing/2026-12", ID: time.Now().UnixMicro(), Holder: fencedstore.NewHolder()}
	newer := fencedstore.Fence{Resource: older.Resource, ID: older.ID + 1, Holder: fencedstore.NewHolder()}
	if err := errors.Join(store.Claim(ctx, older), store.Claim(ctx, newer)); err != nil {
		return err
	}
	return save(fencedstore.NewContext(ctx, older)) // the context that Do would give it
}
