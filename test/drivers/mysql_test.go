package drivers_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jmoiron/sqlx"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"
	"gorm.io/gorm/clause"
	"gorm.io/gorm/logger"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	fencedmysql "github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
	mysqlmigrations "github.com/fenced-go/fenced/migrations/mysql"
)

// mysqlService holds a guarded database handle, and the Lockers of two processes. Account 7 starts
// with a balance of 100.
type mysqlService struct {
	t             *testing.T
	server        *testenv.MySQL
	name          string
	db            *sql.DB
	locker, rival *fencedlock.Locker
}

func openWrappedMySQL(t *testing.T, dsn string) *sql.DB {
	t.Helper()
	db, err := fencedmysql.OpenSQL("mysql", dsn, nil)
	check(t, err)
	closeAtEnd(t, db)
	return db
}

func newMySQLService(t *testing.T, params string) *mysqlService {
	t.Helper()
	s := &mysqlService{t: t, server: testenv.SharedMySQL(t)}
	s.name = s.server.NewDatabase(t)
	s.admin(mysqlmigrations.UpSQL() + "CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL); INSERT INTO account VALUES (7, 100)")
	var err error
	s.db, err = fencedmysql.OpenSQL("mysql", s.server.DirectDSN(s.name)+"?parseTime=true&"+params, nil)
	check(t, err)
	t.Cleanup(func() { _ = s.db.Close() })
	store, err := fencedmysql.NewSQL(s.db, &fencedmysql.Options{EvictAfter: 10 * time.Millisecond, Logger: slog.New(slog.DiscardHandler)})
	check(t, err)
	redis, opts := locktest.Start(t), &fencedlock.Options{Stores: []fencedstore.Claimer{store}}
	s.locker, s.rival = redis.Locker(t, opts), redis.Locker(t, opts)
	return s
}

func (s *mysqlService) admin(statements string) [][]string {
	s.t.Helper()
	return s.server.Do(s.t, s.name, statements)
}

// holding runs fn under a lock. Losing the lock does not cancel fn's context, so only the database
// can stop a write.
func (s *mysqlService) holding(ctx context.Context, resource string, fn func(ctx context.Context)) {
	s.t.Helper()
	ran := false
	err := s.locker.Do(ctx, resource, nil, func(ctx context.Context, _ fencedstore.Fence) error {
		ran = true
		fn(context.WithoutCancel(ctx))
		return nil
	})
	// Once fn has run, ignore err: the test may have taken the lock away on purpose.
	if !ran {
		s.t.Fatal(err)
	}
}

// takeOver lets s.rival take the lock by force, which makes the current holder's fence stale.
func (s *mysqlService) takeOver(resource string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 15*time.Second)
	defer cancel()
	status, err := s.rival.Inspect(ctx, resource)
	check(s.t, err)
	check(s.t, s.rival.ForceRelease(ctx, resource, status.FenceID))
	check(s.t, s.rival.Do(ctx, resource, nil, func(context.Context, fencedstore.Fence) error { return nil }))
}

func (s *mysqlService) wantBalance(want int) {
	s.t.Helper()
	if got := s.admin("SELECT balance FROM account WHERE id = 7")[0][0]; got != fmt.Sprint(want) {
		s.t.Errorf("got the balance %s, want %d", got, want)
	}
}

func (s *mysqlService) want(what string, err, want error) {
	s.t.Helper()
	if !errors.Is(err, want) {
		s.t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func openMySQLGORM(tb testing.TB, db *sql.DB, prepare bool) *gorm.DB {
	tb.Helper()
	g, err := gorm.Open(gormmysql.New(gormmysql.Config{Conn: db}), &gorm.Config{PrepareStmt: prepare, TranslateError: true, Logger: logger.Discard})
	check(tb, err)
	return g
}

const mysqlPay = "UPDATE account SET balance = balance - ? WHERE id = ?"

// mysqlPayments are functions that each withdraw 1, without any fencing code.
type mysqlPayments map[string]func(ctx context.Context) error

var mysqlLevels = []sql.IsolationLevel{sql.LevelReadUncommitted, sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable}

func (s *mysqlService) payments() mysqlPayments {
	ways := mysqlPayments{}
	ways.addSQLX(sqlx.NewDb(s.db, "mysql"))
	ways.addGORM("GORM ", openMySQLGORM(s.t, s.db, false))
	ways.addGORM("GORM with PrepareStmt ", openMySQLGORM(s.t, s.db, true))
	return ways
}

func (ways mysqlPayments) addSQLX(x *sqlx.DB) {
	const named = "UPDATE account SET balance = balance - :balance WHERE id = :id"
	ways["sqlx named"] = func(ctx context.Context) error { return errorOf(x.NamedExecContext(ctx, named, Account{7, 1})) }
	ways["sqlx prepared"] = func(ctx context.Context) error {
		stmt, err := x.PrepareNamed(named)
		if err != nil {
			return err
		}
		defer func() { _ = stmt.Close() }()
		return errorOf(stmt.ExecContext(ctx, Account{7, 1}))
	}
	ways["sqlx Select, then upsert"] = func(ctx context.Context) error {
		var all []Account
		if err := x.SelectContext(ctx, &all, "SELECT * FROM account"); err != nil {
			return err
		}
		all[0].Balance--
		return errorOf(x.NamedExecContext(ctx, "INSERT INTO account (id, balance) VALUES (:id, :balance) ON DUPLICATE KEY UPDATE balance = VALUES(balance)", all))
	}
	for _, level := range mysqlLevels {
		ways[fmt.Sprint("sqlx at ", level)] = func(ctx context.Context) error {
			tx, err := x.BeginTxx(ctx, &sql.TxOptions{Isolation: level})
			if err != nil {
				return err
			}
			defer func() { _ = tx.Rollback() }()
			var a Account
			if err := tx.Get(&a, "SELECT * FROM account WHERE id = ?", 7); err != nil {
				return err
			}
			if _, err := tx.Exec("UPDATE account SET balance = ? WHERE id = ?", a.Balance-1, a.ID); err != nil { //nolint:noctx // the context of BeginTxx guards it
				return err
			}
			return tx.Commit()
		}
	}
}

func (ways mysqlPayments) addGORM(prefix string, g *gorm.DB) {
	add := func(name string, pay func(g *gorm.DB) error) {
		ways[prefix+name] = func(ctx context.Context) error { return pay(g.WithContext(ctx)) }
	}
	save := func(g *gorm.DB) error {
		var a Account
		if err := g.First(&a, 7).Error; err != nil {
			return err
		}
		a.Balance--
		return g.Save(&a).Error
	}
	add("Save", save)
	add("Update", func(g *gorm.DB) error { return payGORM(g, 1) })
	add("Exec", func(g *gorm.DB) error { return g.Exec(mysqlPay, 1, 7).Error })
	add("SkipDefaultTransaction", func(g *gorm.DB) error { return payGORM(g.Session(&gorm.Session{SkipDefaultTransaction: true}), 1) })
	add("Connection", func(g *gorm.DB) error { return g.Connection(func(g *gorm.DB) error { return payGORM(g, 1) }) })
	add("upsert", func(g *gorm.DB) error {
		return g.Clauses(clause.OnConflict{DoUpdates: clause.Assignments(map[string]any{"balance": gorm.Expr("balance - 1")})}).Create(&Account{ID: 7}).Error
	})
	for _, level := range mysqlLevels {
		add(fmt.Sprint("nested at ", level), func(g *gorm.DB) error {
			return g.Transaction(func(tx *gorm.DB) error {
				err := undoTwice(func() error {
					return tx.Transaction(func(tx *gorm.DB) error { return errors.Join(payGORM(tx, 1), errUndo) })
				})
				return errors.Join(err, tx.Transaction(save))
			}, &sql.TxOptions{Isolation: level})
		})
	}
}

func (s *mysqlService) wantPayments(ctx context.Context, ways mysqlPayments, want error) {
	s.t.Helper()
	for _, name := range slices.Sorted(maps.Keys(ways)) {
		s.want(name, ways[name](ctx), want)
	}
}

func TestUnchangedRepositoriesAreGuardedOnMySQL(t *testing.T) {
	t.Parallel()
	for _, params := range []string{"interpolateParams=false", "interpolateParams=true&multiStatements=true"} {
		t.Run(params, func(t *testing.T) {
			t.Parallel()
			s := newMySQLService(t, params)
			ways := s.payments()
			s.holding(t.Context(), "acct/7", func(ctx context.Context) {
				s.wantPayments(ctx, ways, nil)
				s.takeOver("acct/7")
				s.wantPayments(ctx, ways, fencedstore.ErrStale)
			})
			s.wantBalance(100 - len(ways))
			// Prepared statements must not remember the stale fence.
			s.wantPayments(t.Context(), ways, nil)
			s.wantBalance(100 - 2*len(ways))
		})
	}
}

func TestEveryLockOfAContextGuardsOnMySQL(t *testing.T) {
	t.Parallel()
	for _, lost := range []string{"a", "b", "c"} {
		t.Run("lost "+lost, func(t *testing.T) {
			t.Parallel()
			s := newMySQLService(t, "")
			ways := s.payments()
			s.holding(t.Context(), "b", func(ctx context.Context) {
				err := s.locker.DoMany(ctx, []string{"c", "a"}, nil, func(ctx context.Context, _ []fencedstore.Fence) error {
					ctx = context.WithoutCancel(ctx)
					s.wantPayments(ctx, ways, nil)
					s.takeOver(lost)
					s.wantPayments(ctx, ways, fencedstore.ErrStale)
					return ways["GORM Update"](ctx)
				})
				if stale, ok := errors.AsType[*fencedstore.StaleError](err); !ok || stale.Fence.Resource != lost {
					t.Errorf("got %v, want the fence of %s stale", err, lost)
				}
			})
			s.wantBalance(100 - len(ways))
		})
	}
}

func TestTakeoverEndsAnOpenGORMTransactionOnMySQL(t *testing.T) {
	t.Parallel()
	s := newMySQLService(t, "")
	for _, prepare := range []bool{false, true} {
		g := openMySQLGORM(t, s.db, prepare)
		for _, level := range mysqlLevels {
			s.holding(t.Context(), "acct/7", func(ctx context.Context) {
				tx := g.WithContext(ctx).Begin(&sql.TxOptions{Isolation: level})
				defer tx.Rollback()
				s.want("nested", tx.Transaction(func(tx *gorm.DB) error { return errors.Join(payGORM(tx, 1), errUndo) }), errUndo)
				check(t, payGORM(tx, 1))
				s.takeOver("acct/7")
				if payGORM(tx, 1) == nil {
					t.Errorf("%v: a write passed after the takeover", level)
				}
				s.want(fmt.Sprint("Commit at ", level), tx.Commit().Error, fencedmysql.ErrRolledBack)
			})
		}
	}
	s.wantBalance(100)
}

// MySQL fails every query of information_schema.processlist while a statement in that list contains
// an emoji. Eviction must still find the old holder's session.
func TestTakeoverEvictsWhileAnEmojiWaitsOnMySQL(t *testing.T) {
	t.Parallel()
	s := newMySQLService(t, "")
	g := openMySQLGORM(t, s.db, false)
	s.holding(t.Context(), "acct/7", func(ctx context.Context) {
		tx := g.WithContext(ctx).Begin()
		check(t, payGORM(tx, 1))
		bystander := make(chan error, 1)
		go func() { bystander <- g.Exec("UPDATE account SET balance = balance + CHAR_LENGTH(?)", "😀").Error }()
		defer func() { tx.Rollback(); s.want("bystander", <-bystander, nil) }()
		testenv.Eventually(t, time.Minute, "the bystander waits", func() bool {
			return strings.Contains(fmt.Sprint(s.admin("SHOW PROCESSLIST")), "CHAR_LENGTH")
		})
		s.takeOver("acct/7")
	})
	s.wantBalance(101)
}

type (
	Customer struct {
		gorm.Model
		Email     string `gorm:"size:40;uniqueIndex"`
		Visits    uint64
		Purchases []Purchase
		Tags      []Tag `gorm:"many2many:customer_tags"`
	}
	Purchase struct {
		ID, CustomerID uint
		Cents          int
	}
	Tag struct {
		Name string `gorm:"size:20;primaryKey"`
	}
)

func runShop(g *gorm.DB) (seen []string) {
	note := func(what string, result *gorm.DB) {
		seen = append(seen, fmt.Sprint(what, ": ", result.Error, " ", result.RowsAffected))
	}
	ann := Customer{Email: "ann", Purchases: []Purchase{{Cents: 5}, {Cents: 7}}, Tags: []Tag{{"new"}, {"vip"}}}
	note("create", g.Create(&ann))
	batch := []Customer{{Email: "bob"}, {Email: "cy"}, {Email: "di"}}
	note("batches", g.CreateInBatches(&batch, 2))
	seen = append(seen, fmt.Sprint("IDs: ", ann.ID, batch[0].ID, batch[1].ID, batch[2].ID, ann.Purchases))
	note("duplicate", g.Create(&Customer{Email: "ann"}))
	note("orphan", g.Create(&Purchase{CustomerID: 999}))
	note("missing", g.First(&Customer{}, 999))
	note("upsert", g.Clauses(clause.OnConflict{DoUpdates: clause.AssignmentColumns([]string{"visits"})}).Create(&Customer{Email: "bob", Visits: 1 << 63}))
	note("do nothing", g.Clauses(clause.OnConflict{DoNothing: true}).Create(&Tag{"vip"}))
	note("first or create", g.FirstOrCreate(&Customer{}, Customer{Email: "eve"}))
	seen = append(seen, fmt.Sprint("associations: ",
		g.Model(&ann).Association("Tags").Replace([]Tag{{"vip"}, {"old"}}), g.Model(&batch[0]).Association("Purchases").Append(&Purchase{Cents: 9})))
	seen = append(seen, fmt.Sprint("transaction: ", g.Transaction(func(tx *gorm.DB) error {
		note("duplicate inside", tx.Create(&Customer{Email: "ann"}))
		note("for update", tx.Clauses(clause.Locking{Strength: "UPDATE"}).First(&Customer{}, ann.ID))
		return tx.Model(&ann).Omit(clause.Associations).Update("visits", 3).Error
	})))
	note("soft delete", g.Delete(&batch[1]))
	note("delete", g.Unscoped().Delete(&batch[2]))
	var all []Customer
	note("preload", g.Preload(clause.Associations).Order("id").Find(&all))
	for _, c := range all {
		seen = append(seen, fmt.Sprint(c.Email, " ", c.Visits, c.Purchases, c.Tags, c.CreatedAt.IsZero()))
	}
	return seen
}

func TestGORMDoesTheSameUnderAFenceOnMySQL(t *testing.T) {
	t.Parallel()
	for _, prepare := range []bool{false, true} {
		t.Run(fmt.Sprint("PrepareStmt=", prepare), func(t *testing.T) {
			t.Parallel()
			s, other := newMySQLService(t, ""), newMySQLService(t, "")
			g, bare := openMySQLGORM(t, s.db, prepare), openMySQLGORM(t, openSQL(t, "mysql", other.server.DirectDSN(other.name)+"?parseTime=true"), prepare)
			check(t, errors.Join(g.AutoMigrate(&Customer{}, &Purchase{}), bare.AutoMigrate(&Customer{}, &Purchase{})))
			want := runShop(bare)
			for _, line := range []string{
				fmt.Sprint("duplicate: ", gorm.ErrDuplicatedKey), fmt.Sprint("orphan: ", gorm.ErrForeignKeyViolated), fmt.Sprint("missing: ", gorm.ErrRecordNotFound),
				"transaction: <nil>", "ann 3 [{1 1 5} {2 1 7}] [{old} {vip}]",
			} {
				if !strings.Contains(strings.Join(want, "\n"), line) {
					t.Errorf("the bare handle did not show %q in %q", line, want)
				}
			}
			s.holding(t.Context(), "shop", func(ctx context.Context) {
				if got := runShop(g.WithContext(ctx)); !slices.Equal(got, want) {
					t.Errorf("got\n%q\nthe bare handle:\n%q", got, want)
				}
				const checksum = "CHECKSUM TABLE customers, purchases, tags, customer_tags"
				before := s.admin(checksum)
				s.takeOver("shop")
				stale, ann := g.WithContext(ctx), &Customer{ID: 1}
				s.want("Create", stale.Create(&Customer{Email: "late", Tags: []Tag{{"late"}}}).Error, fencedstore.ErrStale)
				s.want("Delete", stale.Select(clause.Associations).Delete(ann).Error, fencedstore.ErrStale)
				s.want("Clear", stale.Model(ann).Association("Tags").Clear(), fencedstore.ErrStale)
				if after := s.admin(checksum); !slices.EqualFunc(before, after, slices.Equal) {
					t.Errorf("a stale holder changed the tables from %v to %v", before, after)
				}
			})
		})
	}
}

func TestAutoMigrateChangesTablesOnlyWithoutAFenceOnMySQL(t *testing.T) {
	t.Parallel()
	s := newMySQLService(t, "")
	g := openMySQLGORM(t, s.db, false)
	s.holding(t.Context(), "schema", func(ctx context.Context) {
		s.want("under a fence", g.WithContext(ctx).AutoMigrate(&Customer{}, &Purchase{}), fencedstore.ErrInvalidArgument)
		if g.Migrator().HasTable(&Customer{}) {
			t.Error("the refused migration made a table")
		}
		s.want("WithoutFences", g.WithContext(fencedstore.WithoutFences(ctx)).AutoMigrate(&Customer{}, &Purchase{}), nil)
		s.want("nothing to change, under a fence", g.WithContext(ctx).AutoMigrate(&Customer{}, &Purchase{}), nil)
		s.want("Create", g.WithContext(ctx).Create(&Customer{Purchases: []Purchase{{}}}).Error, nil)
	})
}

// Applications may ignore the failure of a nested transaction. But a deadlock rolls back the outer
// transaction too, so later writes must fail.
func TestDeadlockInANestedGORMTransactionEndsTheOuterOneOnMySQL(t *testing.T) {
	t.Parallel()
	s := newMySQLService(t, "")
	s.admin("INSERT INTO account VALUES (1, 0), (2, 0), (3, 0), (4, 0), (5, 0), (6, 0)")
	for _, prepare := range []bool{false, true} {
		s.holding(t.Context(), "acct/7", func(ctx context.Context) {
			heavier := openMySQLGORM(t, s.db, false).WithContext(fencedstore.WithoutFences(t.Context())).Begin(&sql.TxOptions{Isolation: sql.LevelReadCommitted})
			defer heavier.Rollback()
			// MySQL picks the smaller transaction as the deadlock's victim, so make this one large.
			for id := range 50 {
				check(t, heavier.Exec(mysqlPay, 1, 1+id%6).Error)
			}
			blocked := make(chan error, 1)
			err := openMySQLGORM(t, s.db, prepare).WithContext(ctx).Transaction(func(tx *gorm.DB) error {
				check(t, payGORM(tx, 1))
				go func() { blocked <- payGORM(heavier, 1) }()
				s.want("nested", tx.Transaction(func(tx *gorm.DB) error { return tx.Exec(mysqlPay, 1, 1).Error }), errMySQLDeadlock)
				check(t, errors.Join(<-blocked, heavier.Rollback().Error))
				return payGORM(tx, 1)
			})
			s.want("outer", err, fencedmysql.ErrRolledBack)
			s.want("its cause", err, errMySQLDeadlock)
		})
	}
	s.wantBalance(100)
}

var errMySQLDeadlock error = &mysqldriver.MySQLError{Number: 1213}
