// Package testdb creates Postgres databases with fenced's migrations applied, for whole-system
// tests. It is separate from testenv, which imports only the standard library.
package testdb

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	_ "github.com/jackc/pgx/v5/stdlib" // registers the driver "pgx"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

var migrated = testenv.Template{Prepare: migrateUp}

// New makes a migrated database on p and returns its name. It is dropped when the test ends.
func New(tb testing.TB, p *testenv.Postgres) string {
	tb.Helper()
	return migrated.NewDatabase(tb, p)
}

// Migrate applies all pending migrations to the database at url.
func Migrate(tb testing.TB, url string) {
	tb.Helper()
	if err := migrateUp(url); err != nil {
		tb.Fatal(err)
	}
}

func migrateUp(url string) error { return MigrateAndRun(url, 2*time.Minute) }

// MigrateAndRun applies all pending migrations to the database at url, and then runs the SQL
// scripts. Unlike [Migrate], it returns an error, so it suits the Prepare function of a
// [testenv.Template].
func MigrateAndRun(url string, timeout time.Duration, scripts ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	db, err := sql.Open("pgx", url)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	if _, err := migrate.Up(ctx, db); err != nil {
		return err
	}
	for _, script := range scripts {
		if _, err := db.ExecContext(ctx, script); err != nil {
			return err
		}
	}
	return nil
}

// IsDuplicate reports whether err is a unique violation.
func IsDuplicate(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.Code == "23505"
}
