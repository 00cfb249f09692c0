package droppedcontext_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// The manual shows these functions, or parts of them.

func protectInPostgres(t *testing.T, db *sql.DB) {
	t.Helper()
	_, err := db.ExecContext(t.Context(), "SELECT fencedstore.protect('users', 'rehash')")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = db.ExecContext(context.Background(), "SELECT fencedstore.unprotect('users')") })
}

func protectInMySQL(t *testing.T, db *sql.DB) {
	t.Helper()
	if err := mysql.Protect(t.Context(), db, "users", "rehash"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = mysql.Unprotect(context.Background(), db, "users") })
}

// lockContext claims a new fence, and returns a context that carries it. It needs no Redis.
func lockContext(t *testing.T, store fencedstore.Claimer, name string) context.Context {
	t.Helper()
	time.Sleep(20 * time.Millisecond) //nolint:forbidigo // the ID must rise, and Windows' clock may tick only every 15.6 ms
	fence := fencedstore.Fence{Resource: name, ID: time.Now().UnixMicro(), Holder: fencedstore.NewHolder()}
	if err := store.Claim(t.Context(), fence); err != nil {
		t.Fatal(err)
	}
	return fencedstore.NewContext(t.Context(), fence)
}

func openForJob(url string) (*sql.DB, error) {
	jobDB, err := postgres.OpenSQL("pgx", url, &postgres.ConnectorOptions{Strict: true})
	return jobDB, err
}

func openOnPool(pool *pgxpool.Pool) (*sql.DB, error) {
	connector, err := postgres.NewConnector(stdlib.GetPoolConnector(pool), nil)
	if err != nil {
		return nil, err
	}
	db := sql.OpenDB(connector) // was stdlib.OpenDBFromPool(pool)
	db.SetMaxIdleConns(0)       // idle connections go back to the pool
	return db, nil
}

func replaceHash(ctx context.Context, db *sql.DB, id int, oldHash, newHash string) error {
	_, err := db.ExecContext(ctx, "UPDATE users SET hash = $1 WHERE id = $2 AND hash = $3", newHash, id, oldHash)
	return err
}

func refreshCache(ctx context.Context, locker *fencedlock.Locker, refresh func(context.Context, fencedstore.Fence) error) error {
	noStores := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{}} // empty, not nil
	return locker.Do(ctx, "cache", noStores, refresh)
}
