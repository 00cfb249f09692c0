package drivers_test

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"testing"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	"github.com/jmoiron/sqlx"
	"github.com/redis/go-redis/v9"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/wrappertest"
	"github.com/fenced-go/fenced/test/drivers/ent"
	"github.com/fenced-go/fenced/test/drivers/sqlc/stddb"
)

func connect(url string, rdb *redis.Client) (*sql.DB, *fencedlock.Locker, error) {
	db, err := fencedpg.OpenSQL("postgres", url, nil) // was sql.Open("postgres", url)
	if err != nil {
		return nil, nil, err
	}
	store, err := fencedpg.NewSQL(db, nil)
	if err != nil {
		return nil, nil, err
	}
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}, Logger: slog.Default()})
	return db, locker, err
}

func charge(ctx context.Context, locker *fencedlock.Locker, db *sql.DB) error {
	return locker.Do(ctx, "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		_, err := db.ExecContext(ctx, "UPDATE account SET balance = balance - 10 WHERE id = 7")
		return err
	})
}

func TestOneConnectionOfLibpqClaimsAndWrites(t *testing.T) {
	t.Parallel()
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	db, locker, err := connect(database(t), rdb)
	check(t, err)
	defer func() { _, _, _ = locker.Close(), db.Close(), rdb.Close() }()
	db.SetMaxOpenConns(1)
	check(t, errorOf(db.ExecContext(t.Context(), "SELECT fencedstore.protect('account', 'account/7')")))
	check(t, charge(t.Context(), locker, db))
	check(t, locker.Do(t.Context(), "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error { return wrappertest.PayPrepared(ctx, db) }))
}

func openGORM(tb testing.TB, db *sql.DB, prepare bool) *gorm.DB {
	tb.Helper()
	g, err := gorm.Open(postgres.New(postgres.Config{Conn: db}), &gorm.Config{PrepareStmt: prepare, Logger: logger.Discard})
	check(tb, err)
	return g
}

// payEveryWay withdraws 1 through each database library, without any fencing code.
func payEveryWay(ctx context.Context, t *testing.T, db *sql.DB) map[string]error {
	t.Helper()
	x, b := sqlx.NewDb(db, "postgres"), bun.NewDB(db, pgdialect.New())
	g, prepared := openGORM(t, db, false).WithContext(ctx), openGORM(t, db, true).WithContext(ctx)
	e := ent.NewClient(ent.Driver(entsql.OpenDB(dialect.Postgres, db)))
	q, one := stddb.New(db), stddb.WithdrawParams{ID: 7, Amount: 1}
	return map[string]error{
		"sqlx Get":      x.GetContext(ctx, &Account{}, wrappertest.PayOne+" RETURNING *"),
		"sqlx named":    errorOf(x.NamedExecContext(ctx, "UPDATE account SET balance = balance - :amount WHERE id = :id", one)),
		"GORM":          payGORM(g, 1),
		"GORM raw":      g.Exec(wrappertest.PayOne).Error,
		"GORM prepared": payGORM(prepared, 1),
		"GORM query":    prepared.Raw(wrappertest.PayOne + " RETURNING *").Scan(&Account{}).Error,
		"GORM nested": g.Transaction(func(tx *gorm.DB) error {
			_ = tx.Transaction(func(tx *gorm.DB) error { return errors.Join(payGORM(tx, 1), errUndo) })
			return payGORM(tx, 1)
		}),
		"bun":     b.NewRaw(wrappertest.PayOne+" RETURNING *").Scan(ctx, &Account{}),
		"bun tx":  b.RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error { return payBun(ctx, tx, 1) }),
		"ent":     e.Account.Update().AddBalance(-1).Exec(ctx),
		"ent tx":  e.Account.UpdateOneID(7).AddBalance(-1).Exec(ctx),
		"sqlc":    errorOf(q.Withdraw(ctx, one)),
		"sqlc tx": inTx(ctx, db, func(tx *sql.Tx) error { return errorOf(q.WithTx(tx).Withdraw(ctx, one)) }),
	}
}

func TestUnchangedRepositoriesAreGuarded(t *testing.T) {
	t.Parallel()
	forClients(t, sqlDrivers, func(w wrappertest.Client) {
		w.WantPaymentsGuarded(func(ctx context.Context) map[string]error { return payEveryWay(ctx, w.T, w.DB) })
	})
}

func TestGuardByHandUnderstandsPgdriver(t *testing.T) {
	t.Parallel()
	w := wrappertest.Open(t, pgdriver, database(t), false)
	w.Hold(t.Context(), "r", 2)
	stale := fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}
	w.Want("GuardSQL", withdrawSQL(t.Context(), openSQL(t, "pg", w.URL), stale, 7, 1), fencedstore.ErrStale)
}
