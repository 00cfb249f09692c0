package drivers_test

import (
	"database/sql"
	"errors"
	"io/fs"
	"net/http"
	"strings"
	"testing"

	sqlmigrate "github.com/rubenv/sql-migrate"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations"
	"github.com/fenced-go/fenced/migrations/migrate"
)

func emptyDatabase(t *testing.T) *sql.DB {
	t.Helper()
	db, err := sql.Open("postgres", testenv.Database(t))
	check(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// functionsOf returns the source and privileges of the schema's functions, to detect lines that
// sql-migrate has dropped as comments.
func functionsOf(t *testing.T, db *sql.DB) (text string) {
	t.Helper()
	check(t, db.QueryRowContext(t.Context(), `SELECT string_agg(concat(pg_get_functiondef(oid), proacl), '' ORDER BY proname)
		FROM pg_proc WHERE pronamespace = 'fencedstore'::regnamespace`).Scan(&text))
	return text
}

func TestSQLMigrateInstallsTheSchema(t *testing.T) {
	t.Parallel()
	reference := emptyDatabase(t)
	_, err := migrate.Up(t.Context(), reference)
	check(t, err)
	script, err := sqlmigrate.ParseMigration("1_fenced.sql", strings.NewReader(migrations.SQLMigrateScript()))
	check(t, err)
	for name, source := range map[string]sqlmigrate.MigrationSource{
		"files":  sqlmigrate.HttpFileSystemMigrationSource{FileSystem: http.FS(migrations.SQLMigrateFS())},
		"script": sqlmigrate.MemoryMigrationSource{Migrations: []*sqlmigrate.Migration{script}},
	} {
		db, set := emptyDatabase(t), sqlmigrate.MigrationSet{TableName: "fenced_migrations"}
		// Down leaves the schema installed, so the second Up checks that migrations can be rerun.
		for _, direction := range []sqlmigrate.MigrationDirection{sqlmigrate.Up, sqlmigrate.Down, sqlmigrate.Up} {
			if n, err := set.ExecContext(t.Context(), db, "postgres", source, direction); n == 0 || err != nil {
				t.Fatalf("%s: got %d migrations, %v; want at least 1 and no error", name, n, err)
			}
			if functionsOf(t, db) != functionsOf(t, reference) {
				t.Errorf("%s: the functions differ from those of migrate.Up", name)
			}
		}
		if steps, err := migrate.Up(t.Context(), db); len(steps) != 0 || err != nil {
			t.Errorf("%s: Up: got %v, %v, want nothing to do", name, steps, err)
		}
	}
}

func TestSQLMigrateStartsAnOlderBuildWithIgnoreUnknown(t *testing.T) {
	t.Parallel()
	db := emptyDatabase(t)
	up := func(files fs.FS, ignoreUnknown bool) (int, error) {
		set := sqlmigrate.MigrationSet{TableName: "fenced_migrations", IgnoreUnknown: ignoreUnknown}
		source := sqlmigrate.HttpFileSystemMigrationSource{FileSystem: http.FS(files)}
		return set.ExecContext(t.Context(), db, "postgres", source, sqlmigrate.Up)
	}
	older, last := withoutLastFile(t, migrations.SQLMigrateFS())
	if n, err := up(older, true); n != last || err != nil {
		t.Fatalf("the older build: got %d migrations, %v, want %d", n, err, last)
	}
	if n, err := up(migrations.SQLMigrateFS(), true); n != 1 || err != nil {
		t.Fatalf("the newer build: got %d migrations, %v, want 1", n, err)
	}
	_, err := up(older, false)
	if _, ok := errors.AsType[*sqlmigrate.PlanError](err); !ok {
		t.Errorf("without IgnoreUnknown: got %v, want a PlanError", err)
	}
	if n, err := up(older, true); n != 0 || err != nil {
		t.Errorf("with IgnoreUnknown: got %d migrations, %v, want nothing to do", n, err)
	}
}
