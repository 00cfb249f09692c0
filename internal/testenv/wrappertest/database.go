package wrappertest

import (
	"database/sql"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

const schema = `
CREATE TABLE account (id bigint PRIMARY KEY, balance bigint NOT NULL);
CREATE TABLE entry (
  id      bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  account bigint NOT NULL REFERENCES account,
  amount  bigint NOT NULL
);`

var accounts = testenv.Template{Prepare: func(url string) error {
	return migrateAndRun(url, schema+"INSERT INTO account VALUES (7, 100)")
}}

func migrateAndRun(url, script string) error { return testdb.MigrateAndRun(url, time.Minute, script) }

// Database returns the URL of a new, migrated database in which account 7 has a balance of 100.
func Database(tb testing.TB) string {
	tb.Helper()
	return accounts.Database(tb)
}

func openSQL(tb testing.TB, d Driver, url string) *sql.DB {
	tb.Helper()
	db, err := sql.Open(d.Name, url)
	check(tb, err)
	tb.Cleanup(func() { _ = db.Close() })
	return db
}

func openPool(tb testing.TB, d Driver, url string) *pgxpool.Pool {
	tb.Helper()
	var pool *pgxpool.Pool
	var err error
	if d.new2 {
		pool, err = pgxpool.New2(tb.Context(), testdb.Connect2URL(url), pgxpool.Options{})
	} else {
		pool, err = pgxpool.New(tb.Context(), url)
	}
	check(tb, err)
	tb.Cleanup(pool.Close)
	return pool
}

func newStore(tb testing.TB, d Driver, url string, opts *fencedpg.Options) *fencedpg.Store {
	tb.Helper()
	store, err := fencedpg.New(openPool(tb, d, url), opts)
	check(tb, err)
	return store
}
