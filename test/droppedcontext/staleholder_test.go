package droppedcontext_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"net/url"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// docs/testing.md quotes the next two helpers and two tests, except for their t.Setenv lines.
// Keep them in sync.

// testDatabaseURL creates an empty database, and drops it after the test.
func testDatabaseURL(t *testing.T) string {
	t.Helper()
	address, err := url.Parse(os.Getenv("TEST_DATABASE_URL"))
	if err != nil || address.Host == "" {
		t.Fatal("set TEST_DATABASE_URL, as to postgres://postgres@127.0.0.1:5432/postgres")
	}
	admin, err := sql.Open("pgx", address.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = admin.Close() })
	name := "test_" + strings.ToLower(rand.Text())
	if _, err := admin.ExecContext(t.Context(), "CREATE DATABASE "+name); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = admin.ExecContext(context.Background(), "DROP DATABASE "+name+" WITH (FORCE)") })
	address.Path = "/" + name
	return address.String()
}

func openTestDB(t *testing.T, url string) (*sql.DB, *postgres.SQLStore) {
	t.Helper()
	db, err := postgres.OpenSQL("pgx", url, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	if _, err := migrate.Up(t.Context(), db); err != nil {
		t.Fatal(err)
	}
	store, err := postgres.NewSQL(db, nil)
	if err != nil {
		t.Fatal(err)
	}
	return db, store
}

func TestStaleHolderIsRefused(t *testing.T) {
	t.Setenv("TEST_DATABASE_URL", testenv.SharedPostgres(t).DirectURL("postgres"))
	db, store := openTestDB(t, testDatabaseURL(t))
	if _, err := db.ExecContext(t.Context(), "CREATE TABLE invoice (id int PRIMARY KEY)"); err != nil { // your migrations
		t.Fatal(err)
	}
	// Without the protection, a guarded read would hide a later write that drops the context.
	if _, err := db.ExecContext(t.Context(), "SELECT fencedstore.protect('invoice', 'ledger')"); err != nil {
		t.Fatal(err)
	}
	stale := lockContext(t, store, "ledger")
	current := lockContext(t, store, "ledger") // the successor

	if err := saveInvoice(stale, db); !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("a stale holder got %v, want ErrStale", err)
	}
	if err := saveInvoice(current, db); err != nil {
		t.Errorf("the successor got %v, want no error", err)
	}
}

func TestRetryInDoTxAddsNoInvoice(t *testing.T) {
	t.Setenv("TEST_DATABASE_URL", testenv.SharedPostgres(t).DirectURL("postgres"))
	db, store := openTestDB(t, testDatabaseURL(t))
	if _, err := db.ExecContext(t.Context(), "CREATE TABLE invoice (id int)"); err != nil { // your migrations
		t.Fatal(err)
	}
	locker := locktest.Start(t).Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})

	for range 2 { // the second call is a retry
		if err := addInvoice(t.Context(), locker, store); err != nil { // your code, which calls DoTx
			t.Fatal(err)
		}
	}
	var invoices int
	err := db.QueryRowContext(t.Context(), "SELECT count(*) FROM invoice").Scan(&invoices)
	if err != nil || invoices != 1 {
		t.Errorf("got %d invoices and %v, want one", invoices, err)
	}
}

func addInvoice(ctx context.Context, locker *fencedlock.Locker, store *postgres.SQLStore) error {
	return fencedlock.DoTx(ctx, locker, store, []string{"ledger"}, nil, func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "INSERT INTO invoice SELECT 1 WHERE NOT EXISTS (SELECT FROM invoice)")
		return err
	})
}

func saveInvoice(ctx context.Context, db *sql.DB) error {
	_, err := db.ExecContext(ctx, "INSERT INTO invoice VALUES (1)")
	return err
}

// lockContext uses the time as the fence ID. Two calls must get rising IDs even on Windows, whose
// clock may tick only every 15.6 ms.
func TestLockContextsRiseOnACoarseClock(t *testing.T) {
	t.Parallel()
	const microsecondsPerTick = 15_625
	synctest.Test(t, func(t *testing.T) {
		store := memstore.New()
		first, err := fencedstore.FromContext(lockContext(t, store, "ledger"))
		want(t, err, nil)
		second, err := fencedstore.FromContext(lockContext(t, store, "ledger"))
		want(t, err, nil)
		if second.ID-first.ID < microsecondsPerTick {
			t.Errorf("got %v after %v, want at least a tick between them", second, first)
		}
	})
}
