package drivers_test

import (
	"context"
	"database/sql"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

func TestMain(m *testing.M) {
	tellerRole.RunIfChild()
	mysqlTellerRole.RunIfChild()
	testenv.Main(m)
}

var accounts = testenv.Template{Prepare: func(url string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	db, err := sql.Open("pgx", url)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	if _, err := migrate.Up(ctx, db); err != nil {
		return err
	}
	schema, err := os.ReadFile("sqlc/schema.sql")
	if err != nil {
		return err
	}
	_, err = db.ExecContext(ctx, string(schema)+"INSERT INTO account VALUES (7, 100)")
	return err
}}

// database returns the URL of a migrated database in which account 7 has 100.
func database(tb testing.TB) string {
	tb.Helper()
	return accounts.Database(tb)
}

func openSQL(tb testing.TB, driver, url string) *sql.DB {
	tb.Helper()
	db, err := sql.Open(driver, url)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = db.Close() })
	return db
}

func openPool(tb testing.TB, url string) *pgxpool.Pool {
	tb.Helper()
	pool, err := pgxpool.New(tb.Context(), url)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(pool.Close)
	return pool
}

func newStore(tb testing.TB, db fencedpg.DB, opts *fencedpg.Options) *fencedpg.Store {
	tb.Helper()
	s, err := fencedpg.New(db, opts)
	if err != nil {
		tb.Fatal(err)
	}
	return s
}

func claimed(tb testing.TB, s *fencedpg.Store, id int64) fencedstore.Fence {
	tb.Helper()
	f := fencedstore.Fence{Resource: "account 7", ID: id, Holder: fencedstore.NewHolder()}
	if err := s.Claim(tb.Context(), f); err != nil {
		tb.Fatal(err)
	}
	return f
}

func errorOf[T any](_ T, err error) error { return err }

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
