package drivers_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// After an ignored statement error, COMMIT rolls back. Each driver reports that differently, and
// CommitOutcome must recognize them all.
func TestCommitOfAFailedTransactionIsACertainFailure(t *testing.T) {
	t.Parallel()
	const duplicate = "INSERT INTO account VALUES (7, 1)"
	url := database(t)
	pool := openPool(t, url)
	f := claimed(t, newStore(t, pool, nil), 5)
	ctx := fencedstore.NewContext(t.Context(), f)
	failing := func(err error) error {
		if err == nil {
			return errors.New("the duplicate was accepted")
		}
		return nil
	}
	check := func(name string, err error) {
		t.Helper()
		if err := fencedpg.CommitOutcome(err); err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("%s: got %v, want a certain failure", name, err)
		}
	}
	check("pgx", pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, duplicate)
		return failing(err)
	}))
	for _, driver := range []string{"pgx", "postgres"} {
		db := openSQL(t, driver, url)
		check("database/sql with "+driver, inTx(ctx, db, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, duplicate)
			return failing(err)
		}))
		g, err := gorm.Open(postgres.New(postgres.Config{Conn: db}), &gorm.Config{Logger: logger.Discard})
		if err != nil {
			t.Fatal(err)
		}
		check("GORM with "+driver, g.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			return failing(tx.Exec(duplicate).Error)
		}))
		check("bun with "+driver, bun.NewDB(db, pgdialect.New()).RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error {
			_, err := tx.ExecContext(ctx, duplicate)
			return failing(err)
		}))
		tx, err := entClient(db).Tx(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if err := failing(tx.Account.Create().SetID(7).SetBalance(1).Exec(ctx)); err != nil {
			t.Error(err)
		}
		check("ent with "+driver, tx.Commit())
	}
}
