// Package testdb gives whole-system tests databases with the guard's schema. It is separate
// from testenv, which imports the standard library only.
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

func migrateUp(url string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	db, err := sql.Open("pgx", url)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	_, err = migrate.Up(ctx, db)
	return err
}

// IsDuplicate reports whether err is a unique violation.
func IsDuplicate(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.Code == "23505"
}
