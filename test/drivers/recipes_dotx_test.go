package drivers_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	"github.com/jmoiron/sqlx"
	"github.com/jmoiron/sqlx/reflectx"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	"gorm.io/gorm"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/test/drivers/ent"
)

func gormInTx(ctx context.Context, gormDB *gorm.DB, tx *sql.Tx) *gorm.DB {
	g := gormDB.WithContext(ctx)
	g.Statement.ConnPool = tx
	return g
}

func payEnt(ctx context.Context, client *ent.Client) error {
	return client.Account.UpdateOneID(7).AddBalance(-1).Exec(ctx)
}

// sqlxInTx is the manual's recipe for sqlx inside DoTx.
func sqlxInTx(sqlxDB *sqlx.DB, tx *sql.Tx) *sqlx.Tx {
	// A hand-built sqlx.Tx has no driver name, so register Postgres placeholders for "".
	sqlx.BindDriver("", sqlx.DOLLAR)
	return &sqlx.Tx{Tx: tx, Mapper: sqlxDB.Mapper}
}

// txService is a fixture for DoTx. Its account table refuses writes without a lock.
type txService struct {
	t      *testing.T
	db     *sql.DB
	store  *fencedpg.SQLStore
	locker *fencedlock.Locker
	rival  *fencedpg.Store
}

func newTxService(t *testing.T, driver string) *txService {
	t.Helper()
	url := database(t)
	db := openWrapped(t, driver, url)
	check(t, errorOf(db.ExecContext(t.Context(), "SELECT fencedstore.protect('account', 'account/7')")))
	store, err := fencedpg.NewSQL(db, nil)
	check(t, err)
	locker := locktest.Start(t).Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	rival := newStore(t, openPool(t, url), &fencedpg.Options{LockTimeout: 20 * time.Millisecond})
	return &txService{t, db, store, locker, rival}
}

type txFunc = func(ctx context.Context, tx *sql.Tx) error

func (s *txService) doTx(fn txFunc) error {
	return fencedlock.DoTx(s.t.Context(), s.locker, s.store, []string{"account/7"}, nil, fn)
}

func (s *txService) wantBalance(after string, want int) {
	s.t.Helper()
	var got int
	check(s.t, s.db.QueryRowContext(s.t.Context(), "SELECT balance FROM account WHERE id = 7").Scan(&got))
	if got != want {
		s.t.Errorf("after %s: got the balance %d, want %d", after, got, want)
	}
}

// overtake makes the fence in ctx stale. The Redis lock stays held, so only Postgres can stop a
// write.
func (s *txService) overtake(ctx context.Context) {
	s.t.Helper()
	successor, err := fencedstore.FromContext(ctx)
	check(s.t, err)
	successor.ID++
	successor.Holder = fencedstore.NewHolder()
	testenv.Eventually(s.t, time.Minute, "the holder is evicted", func() bool {
		err = claimOrEvict(s.t.Context(), s.rival, successor)
		return !errors.Is(err, fencedpg.ErrBusy)
	})
	check(s.t, err)
}

// wantOneTransaction checks that pay, which must withdraw 1, commits and rolls back together with
// DoTx's transaction.
func (s *txService) wantOneTransaction(pay txFunc) {
	s.t.Helper()
	check(s.t, s.doTx(pay))
	s.wantBalance("a commit", 99)

	err := s.doTx(func(ctx context.Context, tx *sql.Tx) error {
		check(s.t, pay(ctx, tx))
		return errUndo
	})
	if !errors.Is(err, errUndo) {
		s.t.Errorf("got %v, want the function's error", err)
	}
	s.wantBalance("an error", 99)

	err = s.doTx(func(ctx context.Context, tx *sql.Tx) error {
		check(s.t, pay(ctx, tx))
		s.overtake(ctx)
		if pay(ctx, tx) == nil {
			s.t.Error("a write passed after a successor's claim")
		}
		return nil
	})
	if err == nil {
		s.t.Error("DoTx returned nil after a successor's claim")
	}
	s.wantBalance("a successor's claim", 99)
}

var gormPayments = map[string]func(g *gorm.DB) error{
	"default transaction": func(g *gorm.DB) error { return payGORM(g, 1) },
	"nested transactions": func(g *gorm.DB) error {
		err := undoTwice(func() error {
			return g.Transaction(func(g *gorm.DB) error { return errors.Join(payGORM(g, 1), errUndo) })
		})
		return errors.Join(err, g.Transaction(func(g *gorm.DB) error { return payGORM(g, 1) }))
	},
	"associations and batches": func(g *gorm.DB) error {
		customers := []Customer{{Email: "ann", Purchases: []Purchase{{Cents: 5}}}, {Email: "bob"}}
		return errors.Join(
			g.Exec("TRUNCATE customers CASCADE").Error,
			g.CreateInBatches(&customers, 1).Error,
			g.Preload("Purchases").Find(&customers).Error,
			payGORM(g, 1),
		)
	},
}

func TestGORMWorksInsideDoTx(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		t.Helper()
		for name, pay := range gormPayments {
			t.Run(name, func(t *testing.T) {
				for _, prepare := range []bool{false, true} {
					s := newTxService(t, driver)
					gormDB := openGORM(t, s.db, prepare)
					check(t, gormDB.AutoMigrate(&Customer{}, &Purchase{}))
					s.wantOneTransaction(func(ctx context.Context, tx *sql.Tx) error {
						return pay(gormInTx(ctx, gormDB, tx))
					})
					// gormInTx must not have bound the shared gormDB to the finished transaction.
					check(t, gormDB.First(&Account{}).Error)
				}
			})
		}
	})
}

// Inside DoTx, g.Begin().Commit() commits DoTx's own transaction early. That is why our docs forbid
// both calls there.
func TestBeginOfGORMInsideDoTxCommitsTheWorkSoFar(t *testing.T) {
	t.Parallel()
	s := newTxService(t, "pgx")
	gormDB := openGORM(t, s.db, false)
	err := s.doTx(func(ctx context.Context, tx *sql.Tx) error {
		g := gormInTx(ctx, gormDB, tx)
		check(t, payGORM(g, 30))
		return g.Begin().Commit().Error
	})
	if _, committed := errors.AsType[*fencedpg.CallbackError](err); !committed || !errors.Is(err, gorm.ErrInvalidTransaction) {
		t.Errorf("got %v, want GORM's error in a CallbackError", err)
	}
	s.wantBalance("the Commit of g.Begin", 70)
}

func payWithBun(ctx context.Context, bunDB *bun.DB, tx *sql.Tx) error {
	return errorOf(bunDB.NewUpdate().Conn(tx).Table("account").Set("balance = balance - 1").Where("id = 7").Exec(ctx))
}

func TestBunWorksInsideDoTx(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		t.Helper()
		s := newTxService(t, driver)
		bunDB := bun.NewDB(s.db, pgdialect.New())
		s.wantOneTransaction(func(ctx context.Context, tx *sql.Tx) error { return payWithBun(ctx, bunDB, tx) })
	})
}

// ent cannot run its own transactions inside another, so the manual sends its users to Do.
func TestEntEndsItsOwnTransactionsUnderDo(t *testing.T) {
	t.Parallel()
	s := newTxService(t, "pgx")
	client := ent.NewClient(ent.Driver(entsql.OpenDB(dialect.Postgres, s.db)))
	payAndEnd := func(end func(*ent.Tx) error) error {
		return s.locker.Do(t.Context(), "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			tx, err := client.BeginTx(ctx, nil)
			check(t, err)
			tx.OnCommit(func(next ent.Committer) ent.Committer {
				return ent.CommitFunc(func(ctx context.Context, tx *ent.Tx) error {
					defer s.wantBalance("the commit, as its hook sees it", 99)
					return next.Commit(ctx, tx)
				})
			})
			check(t, payEnt(ctx, tx.Client()))
			return end(tx)
		})
	}
	check(t, payAndEnd((*ent.Tx).Rollback))
	s.wantBalance("ent's Rollback", 100)
	check(t, payAndEnd((*ent.Tx).Commit))

	err := s.doTx(func(ctx context.Context, _ *sql.Tx) error { return payEnt(ctx, client) })
	if !errors.Is(err, fencedstore.ErrInvalidArgument) {
		t.Errorf("the client inside DoTx got %v, want ErrInvalidArgument", err)
	}
	s.wantBalance("one commit", 99)
}

// payment has "col" tags, which sqlx reads only with a custom mapper. The queries below fail if the
// transaction loses that mapper.
type payment struct {
	Account int64 `col:"id"`
	Amount  int64 `col:"balance"`
}

const namedPay = "UPDATE account SET balance = balance - :balance WHERE id = :id"

var sqlxPayments = map[string]func(ctx context.Context, x *sqlx.Tx) error{
	"named": func(ctx context.Context, x *sqlx.Tx) error {
		return errorOf(x.NamedExecContext(ctx, namedPay, payment{7, 1}))
	},
	"prepared": func(ctx context.Context, x *sqlx.Tx) error {
		stmt, err := x.PrepareNamedContext(ctx, namedPay)
		if err != nil {
			return err
		}
		defer func() { _ = stmt.Close() }()
		return errorOf(stmt.ExecContext(ctx, payment{7, 1}))
	},
	"Rebind and StructScan": func(ctx context.Context, x *sqlx.Tx) error {
		query := x.Rebind("UPDATE account SET balance = balance - ? RETURNING *")
		return x.QueryRowxContext(ctx, query, 1).StructScan(&payment{})
	},
	"Unsafe, without a context": func(_ context.Context, x *sqlx.Tx) error {
		return x.Unsafe().Get(&payment{}, "UPDATE account SET balance = balance - 1 RETURNING *, 0 AS extra")
	},
}

func TestSQLXWorksInsideDoTx(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		t.Helper()
		for name, pay := range sqlxPayments {
			t.Run(name, func(t *testing.T) {
				s := newTxService(t, driver)
				sqlxDB := sqlx.NewDb(s.db, "postgres")
				sqlxDB.Mapper = reflectx.NewMapperFunc("col", strings.ToLower)
				s.wantOneTransaction(func(ctx context.Context, tx *sql.Tx) error {
					return pay(ctx, sqlxInTx(sqlxDB, tx))
				})
			})
		}
	})
}
