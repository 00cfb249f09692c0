// Package testdb gives whole-system tests databases with the guard's schema. It is separate
// from testenv, which imports the standard library only.
package testdb

import (
	"database/sql"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	_ "github.com/jackc/pgx/v5/stdlib" // registers the driver "pgx"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// New makes a migrated database on p and returns its name. It is dropped when the test ends.
func New(tb testing.TB, p *testenv.Postgres) string {
	tb.Helper()
	name := p.NewDatabase(tb)
	Migrate(tb, p.DirectURL(name))
	return name
}

// Migrate applies all pending migrations to the database at url.
func Migrate(tb testing.TB, url string) {
	tb.Helper()
	db, err := sql.Open("pgx", url)
	if err != nil {
		tb.Fatal(err)
	}
	defer func() { _ = db.Close() }()
	if _, err := migrate.Up(tb.Context(), db); err != nil {
		tb.Fatal(err)
	}
}

// IsDuplicate reports whether err is a unique violation.
func IsDuplicate(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.Code == "23505"
}
