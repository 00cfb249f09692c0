package drivers_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/test/drivers/ent"
)

// guardedDriver is an ent driver that guards every transaction with the fence in its context.
type guardedDriver struct{ *entsql.Driver }

func (d guardedDriver) Tx(ctx context.Context) (dialect.Tx, error) { return d.BeginTx(ctx, nil) }

func (d guardedDriver) BeginTx(ctx context.Context, opts *sql.TxOptions) (dialect.Tx, error) {
	f, err := fencedstore.FromContext(ctx)
	if err != nil {
		return nil, err
	}
	tx, err := d.DB().BeginTx(ctx, opts)
	if err != nil {
		return nil, err
	}
	if err := fencedpg.GuardSQL(ctx, tx, f); err != nil {
		return nil, errors.Join(err, tx.Rollback())
	}
	return &entsql.Tx{ExecQuerier: tx, Tx: tx}, nil
}

func withdrawEnt(ctx context.Context, client *ent.Client, f fencedstore.Fence, id, amount int64) error {
	// Add the fence by hand, because no Locker has put it in ctx.
	tx, err := client.Tx(fencedstore.NewContext(ctx, f))
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if err := tx.Account.UpdateOneID(id).AddBalance(-amount).Exec(ctx); err != nil {
		return err
	}
	return fencedpg.CommitOutcome(tx.Commit())
}

func entClient(db *sql.DB) *ent.Client {
	return ent.NewClient(ent.Driver(guardedDriver{entsql.OpenDB(dialect.Postgres, db)}))
}

func entWay(db *sql.DB) way {
	client := entClient(db)
	return way{
		pay: func(ctx context.Context, f fencedstore.Fence, amount int64) error {
			return withdrawEnt(ctx, client, f, 7, amount)
		},
	}
}

// ent refuses nested transactions, so no savepoint rollback can release the guard.
func TestTransactionsOfEntDoNotNest(t *testing.T) {
	t.Parallel()
	url := database(t)
	client := entClient(openSQL(t, "pgx", url))
	if _, err := client.Tx(t.Context()); !errors.Is(err, fencedstore.ErrNoFence) {
		t.Errorf("without a fence: got %v, want ErrNoFence", err)
	}
	f := claimed(t, newStore(t, openPool(t, url), nil), 5)
	ctx := fencedstore.NewContext(t.Context(), f)
	tx, err := client.Tx(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback() }()
	if _, err := tx.Client().Tx(ctx); !errors.Is(err, ent.ErrTxStarted) {
		t.Errorf("nested: got %v, want ErrTxStarted", err)
	}
}
