package drivers_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

type InvoiceRepo struct {
	db fencedpg.DBTX // accepts a *pgxpool.Pool or fenced's wrapper
}

func (r *InvoiceRepo) Save(ctx context.Context, id, amount int64) error {
	_, err := r.db.Exec(ctx, "INSERT INTO invoice (id, amount) VALUES ($1, $2)", id, amount)
	return err
}

func (r *InvoiceRepo) Find(ctx context.Context, id int64) (amount int64, err error) {
	err = r.db.QueryRow(ctx, "SELECT amount FROM invoice WHERE id = $1", id).Scan(&amount)
	return amount, err
}

func newInvoiceRepo(store *fencedpg.Store) *InvoiceRepo {
	return &InvoiceRepo{db: store.RepoWith(&fencedpg.RepoOptions{AllowUnfenced: true})}
}

func TestRepositoryIsGuardedByItsDB(t *testing.T) {
	t.Parallel()
	pool := openPool(t, database(t))
	if _, err := pool.Exec(t.Context(), "CREATE TABLE invoice (id bigint PRIMARY KEY, amount bigint NOT NULL)"); err != nil {
		t.Fatal(err)
	}
	store := newStore(t, pool, nil)
	guarded, shared := &InvoiceRepo{db: store.RepoWith(nil)}, newInvoiceRepo(store)
	f := claimed(t, store, 5)
	held := fencedstore.NewContext(t.Context(), f)
	if err := guarded.Save(held, 1, 10); err != nil {
		t.Error(err)
	}
	for name, find := range map[string]func() (int64, error){
		"guarded, under the lock": func() (int64, error) { return guarded.Find(held, 1) },
		"shared, outside of it":   func() (int64, error) { return shared.Find(t.Context(), 1) },
	} {
		if amount, err := find(); amount != 10 || err != nil {
			t.Errorf("%s: got %d, %v, want 10", name, amount, err)
		}
	}
	if _, err := guarded.Find(t.Context(), 1); !errors.Is(err, fencedstore.ErrNoFence) {
		t.Errorf("guarded, outside of the lock: got %v, want ErrNoFence", err)
	}
	err := store.InTx(held, f, func(tx pgx.Tx) error { return (&InvoiceRepo{db: tx}).Save(held, 3, 10) })
	if err != nil {
		t.Errorf("in a transaction: %v", err)
	}
	claimed(t, store, 6)
	if err := guarded.Save(held, 2, 10); !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("after a newer claim: got %v, want ErrStale", err)
	}
}
