package drivers_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	"github.com/jackc/pgx/v5"
	"gorm.io/gorm"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	fencedmysql "github.com/fenced-go/fenced/fencedstore/mysql"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/test/drivers/ent"
)

// ownTx is a repository that begins and commits its own transactions.
type ownTx struct {
	store fencedstore.Claimer
	db    *sql.DB                         // reads the balance
	pay   func(ctx context.Context) error // withdraws 1 in one transaction
}

func (r ownTx) wantBalance(t *testing.T, want int) {
	t.Helper()
	var got int
	check(t, r.db.QueryRowContext(t.Context(), "SELECT balance FROM account WHERE id = 7").Scan(&got))
	if got != want {
		t.Errorf("got the balance %d, want %d", got, want)
	}
}

func ownTxOnPgx(t *testing.T) ownTx {
	t.Helper()
	url := database(t)
	store := newStore(t, openPool(t, url), nil)
	return ownTx{store: store, db: openSQL(t, "pgx", url), pay: func(ctx context.Context) error {
		return pgx.BeginFunc(ctx, store.RepoWith(nil), func(tx pgx.Tx) error { return payPGX(ctx, tx, 1) })
	}}
}

func ownTxOnPostgres(t *testing.T) ownTx {
	t.Helper()
	db := openWrapped(t, "pgx", database(t))
	store, err := fencedpg.NewSQL(db, nil)
	check(t, err)
	return ownTx{store: store, db: db}
}

func ownTxOnMySQL(t *testing.T) ownTx {
	t.Helper()
	db := newMySQLService(t, "").db
	store, err := fencedmysql.NewSQL(db, nil)
	check(t, err)
	return ownTx{store: store, db: db}
}

func (r ownTx) withGORM(t *testing.T, open func(testing.TB, *sql.DB, bool) *gorm.DB) ownTx {
	t.Helper()
	g := open(t, r.db, false)
	r.pay = func(ctx context.Context) error {
		return g.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return payGORM(tx, 1) })
	}
	return r
}

func (r ownTx) withEnt(dialectName string) ownTx {
	client := ent.NewClient(ent.Driver(entsql.OpenDB(dialectName, r.db)))
	r.pay = func(ctx context.Context) error {
		tx, err := client.Tx(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		if err := payEnt(ctx, tx.Client()); err != nil {
			return err
		}
		return tx.Commit()
	}
	return r
}

//nolint:thelper // they open the repositories under test
var ownTxs = map[string]func(t *testing.T) ownTx{
	"pgx.BeginFunc":    ownTxOnPgx,
	"GORM on Postgres": func(t *testing.T) ownTx { return ownTxOnPostgres(t).withGORM(t, openGORM) },
	"GORM on MySQL":    func(t *testing.T) ownTx { return ownTxOnMySQL(t).withGORM(t, openMySQLGORM) },
	"ent on Postgres":  func(t *testing.T) ownTx { return ownTxOnPostgres(t).withEnt(dialect.Postgres) },
	"ent on MySQL":     func(t *testing.T) ownTx { return ownTxOnMySQL(t).withEnt(dialect.MySQL) },
}

const ownTxLock = "account/7"

// lockLosses end the lock ownTxLock, which holder has.
var lockLosses = map[string]func(redis *locktest.Server, holder *fencedlock.Locker){
	"a flush":          func(redis *locktest.Server, _ *fencedlock.Locker) { redis.Wipe() },
	"an expired lease": func(redis *locktest.Server, _ *fencedlock.Locker) { redis.Expire(ownTxLock) },
	"Close":            func(_ *locktest.Server, holder *fencedlock.Locker) { _ = holder.Close() },
}

// do calls fn under a new Locker. The function overtake ends the lock by lose, and lets a successor claim.
func (r ownTx) do(t *testing.T, lose func(*locktest.Server, *fencedlock.Locker), fn func(ctx context.Context, overtake func()) error) error {
	t.Helper()
	redis := locktest.Start(t)
	opts := &fencedlock.Options{Stores: []fencedstore.Claimer{r.store}}
	holder := redis.Locker(t, opts)
	overtake := func() {
		lose(redis, holder)
		successor, err := redis.Locker(t, opts).Acquire(t.Context(), ownTxLock, nil)
		check(t, err)
		check(t, successor.Release(t.Context()))
	}
	return holder.Do(t.Context(), ownTxLock, nil, func(ctx context.Context, _ fencedstore.Fence) error { return fn(ctx, overtake) })
}

func TestResultOfDoIsTrueAroundAnOwnTransaction(t *testing.T) {
	t.Parallel()
	for library, open := range ownTxs {
		for loss, lose := range lockLosses {
			t.Run(library+" after "+loss, func(t *testing.T) {
				t.Parallel()
				r := open(t)
				err := r.do(t, lose, func(ctx context.Context, overtake func()) error {
					overtake()
					return r.pay(ctx)
				})
				if !errors.Is(err, fencedlock.ErrLost) || errors.Is(err, fencedstore.ErrUnknownOutcome) {
					t.Errorf("a loss before the transaction: got %v, want a plain ErrLost", err)
				}
				r.wantBalance(t, 100)

				err = r.do(t, lose, func(ctx context.Context, overtake func()) error {
					defer overtake()
					return r.pay(ctx)
				})
				if !errors.Is(err, fencedlock.ErrLost) || !errors.Is(err, fencedstore.ErrUnknownOutcome) {
					t.Errorf("a loss after the commit: got %v, want ErrLost and ErrUnknownOutcome", err)
				}
				r.wantBalance(t, 99)
			})
		}
	}
}
