package drivers_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/jmoiron/sqlx"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/mysqldialect"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	fencedmysql "github.com/fenced-go/fenced/fencedstore/mysql"
)

const mysqlEvents = "CREATE TABLE events (id BIGINT PRIMARY KEY, wall DATETIME(3), zoned TIMESTAMP(3) NULL)"

// compareOnMySQL checks that program gets the same results whether its library is opened as usual
// or as docs/orms.md says.
func compareOnMySQL[L any](t *testing.T, usual func(t *testing.T, dsn string) L, recipe func(s *mysqlService, dsn string) L, program func(context.Context, L) transcript) {
	t.Helper()
	for _, params := range []string{"loc=UTC", "loc=America%2FLima", "loc=America%2FLima&interpolateParams=true"} {
		t.Run(params, func(t *testing.T) {
			t.Parallel()
			start := func() (*mysqlService, string) {
				s := newMySQLService(t, params)
				s.admin(mysqlEvents)
				return s, s.server.DirectDSN(s.name) + "?parseTime=true&" + params
			}
			_, dsn := start()
			want := program(t.Context(), usual(t, dsn))
			want.wantParts(t, "[{1 2030-0", "pay: [], <nil>", "*mysql.MySQLError")

			outside := program(t.Context(), recipe(start()))
			outside.wantSame(t, want)

			s, dsn := start()
			library := recipe(s, dsn)
			s.holding(t.Context(), "acct/7", func(ctx context.Context) {
				inside := program(ctx, library)
				inside.wantSame(t, want)
			})
		})
	}
}

func TestRecipeForSQLXChangesNothingOnMySQL(t *testing.T) {
	t.Parallel()
	usual := func(t *testing.T, dsn string) sqlx.ExtContext {
		t.Helper()
		x, err := sqlx.ConnectContext(t.Context(), "mysql", dsn)
		check(t, err)
		closeAtEnd(t, x)
		return x
	}
	recipe := func(s *mysqlService, _ string) sqlx.ExtContext {
		db := s.db
		return sqlx.NewDb(db, "mysql")
	}
	compareOnMySQL(t, usual, recipe, runSQLX)
}

func runMySQLGORM(ctx context.Context, g *gorm.DB) (seen transcript) {
	g = g.Session(&gorm.Session{Context: ctx, Logger: logger.Discard})
	seen.note("create", g.Create(&Event{1, noon, noon}).Error)
	var event Event
	err := g.First(&event).Error
	seen.note("first", err, event)
	// ToSQL formats times in the DSN's time zone, so it shows whether GORM has seen the DSN.
	seen.note("ToSQL", nil, g.ToSQL(func(g *gorm.DB) *gorm.DB { return g.Find(&Event{}, "wall = ?", noon) }))
	seen.note("pay", payGORM(g, 1))
	seen.note("duplicate", g.Create(&event).Error)
	return seen
}

func TestRecipeForGORMChangesNothingOnMySQL(t *testing.T) {
	t.Parallel()
	usual := func(t *testing.T, dsn string) *gorm.DB {
		t.Helper()
		return openUsualGORM(t, gormmysql.Open(dsn))
	}
	recipe := func(s *mysqlService, dsn string) *gorm.DB {
		db := s.db
		g, err := gorm.Open(gormmysql.New(gormmysql.Config{Conn: db, DSN: dsn}))
		check(s.t, err)
		return g
	}
	compareOnMySQL(t, usual, recipe, runMySQLGORM)
}

func TestRecipeForBunChangesNothingOnMySQL(t *testing.T) {
	t.Parallel()
	open := func(db *sql.DB) *bun.DB { return bun.NewDB(db, mysqldialect.New()) }
	usual := func(t *testing.T, dsn string) *bun.DB {
		t.Helper()
		return open(openSQL(t, "mysql", dsn))
	}
	compareOnMySQL(t, usual, func(s *mysqlService, _ string) *bun.DB { return open(s.db) }, runBun)
}

func TestLibrariesWorkInsideDoTxOnMySQL(t *testing.T) {
	t.Parallel()
	type payFunc = func(ctx context.Context, s *mysqlService, tx *sql.Tx) error
	withGORM := func(name string, prepare bool) payFunc {
		return func(ctx context.Context, s *mysqlService, tx *sql.Tx) error {
			gormDB := openMySQLGORM(s.t, s.db, prepare)
			return gormPayments[name](gormInTx(ctx, gormDB, tx))
		}
	}
	for name, pay := range map[string]payFunc{
		"GORM":                          withGORM("default transaction", false),
		"GORM with PrepareStmt":         withGORM("default transaction", true),
		"GORM with nested transactions": withGORM("nested transactions", false),
		"bun": func(ctx context.Context, s *mysqlService, tx *sql.Tx) error {
			return payWithBun(ctx, bun.NewDB(s.db, mysqldialect.New()), tx)
		},
		"sqlx": func(ctx context.Context, s *mysqlService, tx *sql.Tx) error {
			x := &sqlx.Tx{Tx: tx, Mapper: sqlx.NewDb(s.db, "mysql").Mapper}
			var account Account
			check(s.t, x.GetContext(ctx, &account, "SELECT * FROM account"))
			return errorOf(x.ExecContext(ctx, mysqlPay, 1, account.ID))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newMySQLService(t, "")
			check(t, fencedmysql.Protect(t.Context(), s.db, "account", "account/7"))
			store, err := fencedmysql.NewSQL(s.db, nil)
			check(t, err)
			opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{store}}
			for _, result := range []error{nil, errUndo} {
				err := fencedlock.DoTx(t.Context(), s.locker, store, []string{"account/7"}, opts, func(ctx context.Context, tx *sql.Tx) error {
					check(t, pay(ctx, s, tx))
					return result
				})
				if !errors.Is(err, result) {
					t.Errorf("got %v, want %v", err, result)
				}
				s.wantBalance(99)
			}
		})
	}
}
