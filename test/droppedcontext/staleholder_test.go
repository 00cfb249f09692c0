package droppedcontext_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// docs/testing.md shows openTestDB and the test.

func openTestDB(t *testing.T, url string) (*sql.DB, *fencedpg.SQLStore) {
	t.Helper()
	db, err := fencedpg.OpenSQL("pgx", url, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	if _, err := migrate.Up(t.Context(), db); err != nil { // github.com/fenced-go/fenced/migrations/migrate
		t.Fatal(err)
	}
	store, err := fencedpg.NewSQL(db, nil)
	if err != nil {
		t.Fatal(err)
	}
	return db, store
}

func TestStaleHolderIsRefused(t *testing.T) {
	db, store := openTestDB(t, testDatabaseURL(t)) // as the owner of a new database with your tables
	// The protection catches a write that drops the context after a guarded read.
	if _, err := db.ExecContext(t.Context(), "SELECT fencedstore.protect('invoice', 'ledger')"); err != nil {
		t.Fatal(err)
	}
	stale := lockContext(t, store, "ledger")
	current := lockContext(t, store, "ledger") // the successor

	if err := saveInvoice(stale, db); !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("a stale holder got %v, want ErrStale", err)
	}
	if err := saveInvoice(current, db); err != nil {
		t.Errorf("the successor got %v", err)
	}
}

func testDatabaseURL(t *testing.T) string {
	t.Helper()
	server := testenv.SharedPostgres(t)
	name := server.NewDatabase(t)
	server.Do(t, name, "CREATE TABLE invoice (id int PRIMARY KEY)")
	return server.DirectURL(name)
}

func saveInvoice(ctx context.Context, db *sql.DB) error {
	_, err := db.ExecContext(ctx, "INSERT INTO invoice VALUES (1)")
	return err
}
