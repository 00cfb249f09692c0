package main

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// setUp creates the store and the Locker, once in each process. The caller closes the Locker.
func setUp(
	ctx context.Context, pool *pgxpool.Pool, rdb *redis.Client,
) (*postgres.Store, *fencedlock.Locker, error) {
	store, err := postgres.New(pool, nil)
	if err != nil {
		return nil, nil, err
	}
	if err := store.Check(ctx); err != nil { // names a missing schema or grant
		return nil, nil, err
	}
	locker, err := fencedlock.New(rdb, &fencedlock.Options{
		Stores: []fencedstore.Claimer{store}, // each new holder records its fence here
		Logger: slog.Default(),               // logs warnings, such as a lost lock
	})
	return store, locker, err
}

// settle locks account 7, and stores the result of recalculate as its balance.
func settle(ctx context.Context, store *postgres.Store, locker *fencedlock.Locker, recalculate func() int64) error {
	db := store.RepoWith(&postgres.RepoOptions{AllowUnfenced: true}) // wraps your pool
	accounts := &Accounts{db: db}

	return locker.Do(ctx, "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		balance := recalculate()
		// After a takeover, this writes nothing, and Do returns ErrLost or ErrStale.
		return accounts.SetBalance(ctx, 7, balance)
	})
}
