package fenced_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// saveAsStaleHolder claims two fences, and calls save with the older one. A guarded save then returns
// a fencedstore.ErrStale. Users have this recipe from the manuals of earlier releases, so it must
// keep working.
func saveAsStaleHolder(ctx context.Context, store fencedstore.Claimer, save func(context.Context) error) error {
	older := fencedstore.Fence{Resource: "ledger", ID: time.Now().UnixMicro(), Holder: fencedstore.NewHolder()}
	newer := fencedstore.Fence{Resource: older.Resource, ID: older.ID + 1, Holder: fencedstore.NewHolder()}
	if err := errors.Join(store.Claim(ctx, older), store.Claim(ctx, newer)); err != nil {
		return errors.New("cannot claim: " + err.Error()) // not wrapped: only save may return ErrStale
	}
	return save(fencedstore.NewContext(ctx, older)) // the context that Do would give it
}

func TestRecipeForAStaleHolderIsRefused(t *testing.T) {
	t.Parallel()
	server := testenv.SharedPostgres(t)
	db, err := postgres.OpenSQL("pgx", server.DirectURL(testdb.New(t, server)), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = db.Close() }()
	if _, err := db.ExecContext(t.Context(), "CREATE TABLE invoices (amount int)"); err != nil {
		t.Fatal(err)
	}
	billAccounts := func(ctx context.Context) error {
		_, err := db.ExecContext(ctx, "INSERT INTO invoices VALUES (30)")
		return err
	}
	store, err := postgres.NewSQL(db, nil)
	if err != nil {
		t.Fatal(err)
	}
	saved := false
	err = saveAsStaleHolder(t.Context(), store, func(ctx context.Context) error {
		saved = true
		return billAccounts(ctx)
	})
	if !saved || !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("a stale holder got %v, want ErrStale from its write", err)
	}
	var n int
	if err := db.QueryRowContext(t.Context(), "SELECT count(*) FROM invoices").Scan(&n); err != nil || n != 0 {
		t.Errorf("got %d invoices, %v, want none", n, err)
	}

	if _, err := store.Raise(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	err = saveAsStaleHolder(t.Context(), store, func(ctx context.Context) error {
		return billAccounts(fencedstore.WithoutFences(ctx))
	})
	if errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("after Raise, the recipe passes for a job that drops its fence: %v", err)
	}
}
