package fenced_test

import (
	"context"
	"database/sql"
	"errors"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// The README and docs/locks.md show parts of these functions, and the integration tests run them.

func installSchema(ctx context.Context, db *sql.DB) error {
	_, err := migrate.Up(ctx, db)
	return err
}

// start is called once, when the service starts; Close the Locker when it ends.
func start(rdb redis.UniversalClient, url string) (*sql.DB, *fencedlock.Locker, error) {
	db, err := postgres.OpenSQL("pgx", url, nil) // was sql.Open("pgx", url)
	if err != nil {
		return nil, nil, err
	}
	store, err := postgres.NewSQL(db, nil)
	if err != nil {
		return nil, nil, err
	}
	locker, err := fencedlock.New(rdb, &fencedlock.Options{
		Stores: []fencedstore.Claimer{store}, // each holder records its fence here before it begins
	})
	return db, locker, err
}

func bill(ctx context.Context, locker *fencedlock.Locker, billAccounts func(context.Context) error) error {
	return locker.Do(ctx, "ledger", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		return billAccounts(ctx) // your code on db: db.ExecContext(ctx, …), db.BeginTx(ctx, …)
	})
}

// saveAsStaleHolder has to return a fencedstore.ErrStale.
func saveAsStaleHolder(ctx context.Context, store fencedstore.Claimer, save func(context.Context) error) error {
	older := fencedstore.Fence{Resource: "ledger", ID: time.Now().UnixMicro(), Holder: fencedstore.NewHolder()}
	newer := fencedstore.Fence{Resource: older.Resource, ID: older.ID + 1, Holder: fencedstore.NewHolder()}
	if err := errors.Join(store.Claim(ctx, older), store.Claim(ctx, newer)); err != nil {
		return err
	}
	return save(fencedstore.NewContext(ctx, older)) // the context that Do would give it
}

// docs/errors.md shows the loop of billAll. It sees ErrStale only because RepoError has Unwrap.

// RepoError is the service's own error type.
type RepoError struct {
	Op  string
	Err error
}

func (e *RepoError) Error() string { return e.Op + ": " + e.Err.Error() }
func (e *RepoError) Unwrap() error { return e.Err }

// billAll goes on after a bad account, but not after the loss of the lock.
func billAll(ctx context.Context, accounts []int64, bill func(context.Context, int64) error) (failed error) {
	for _, account := range accounts {
		if ctx.Err() != nil {
			return errors.Join(failed, context.Cause(ctx))
		}
		err := bill(ctx, account)
		failed = errors.Join(failed, err)
		if errors.Is(err, fencedstore.ErrStale) || errors.Is(err, fencedstore.ErrFenceReused) || errors.Is(err, fencedstore.ErrNotClaimed) {
			break
		}
	}
	return failed
}
