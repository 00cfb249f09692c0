// Package pgtest has the helpers that the tests of package postgres and of its internal
// packages share: migrated databases, pools, fences, sample tables, and ways to watch or
// disturb a server. Helpers that take a [testing.TB] end the test when they fail, and
// release what they made when it ends.
//
// A test binary starts one Postgres on first use, and migrates one template that
// [Database] copies. Its TestMain must call [testenv.Main], which stops the server.
//
// It imports package postgres, so the internal packages can use it only from external tests.
package pgtest

import (
	"context"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// Within bounds every wait: long, because the machine may be busy.
const Within = 30 * time.Second

// migrated is what most tests begin with.
var migrated = testenv.Template{Prepare: migrateAndAddTable}

// Database returns the URL of a migrated database of the test's own.
func Database(tb testing.TB) string {
	tb.Helper()
	return migrated.Database(tb)
}

// OwnServer starts a server for one test, and returns the URL of a database like that of [Database].
// args are those of [testenv.NewPostgres].
func OwnServer(tb testing.TB, args ...string) string {
	tb.Helper()
	url := testenv.NewPostgres(tb, args...).DirectURL("postgres")
	Migrate(tb, url)
	return url
}

// Migrate adds the schema and the table kv to a database on a server of the test's own.
func Migrate(tb testing.TB, url string) {
	tb.Helper()
	if err := migrateAndAddTable(url); err != nil {
		tb.Fatal(err)
	}
}

// migrateAndAddTable gives a database the schema, and a table for the tests' own data.
func migrateAndAddTable(url string) error {
	return testdb.MigrateAndRun(url, Within, "create table kv (key bytea primary key, value bytea)")
}

// Must ends the test if err is not nil.
func Must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// ErrorOf returns the error of a call with two results.
func ErrorOf[T any](_ T, err error) error { return err }

// Repeat calls do n times, or until it fails.
func Repeat(n int, do func() error) error {
	for range n {
		if err := do(); err != nil {
			return err
		}
	}
	return nil
}

// Pause waits for d, or until ctx ends.
func Pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
