package drivers_test

import (
	"errors"
	"io/fs"
	"testing"
	"testing/fstest"

	golangmigrate "github.com/golang-migrate/migrate/v4"
	_ "github.com/golang-migrate/migrate/v4/database/postgres"
	"github.com/golang-migrate/migrate/v4/source/iofs"

	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations"
	"github.com/fenced-go/fenced/migrations/migrate"
)

func TestGolangMigrateInstallsTheSchema(t *testing.T) {
	t.Parallel()
	url := testenv.Database(t)
	source, err := iofs.New(migrations.UpFS(), ".")
	check(t, err)
	m, err := golangmigrate.NewWithSourceInstance("iofs", source, url+"&x-migrations-table=fenced_migrations")
	check(t, err)
	defer func() { _, _ = m.Close() }()
	check(t, m.Up())
	db, err := fencedpg.OpenSQL("postgres", url, nil)
	check(t, err)
	defer func() { _ = db.Close() }()
	store, err := fencedpg.NewSQL(db, nil)
	check(t, err)
	check(t, store.Check(t.Context()))
	steps, err := migrate.Status(t.Context(), db)
	if err != nil || steps[len(steps)-1].AppliedAt.IsZero() {
		t.Errorf("Status: got %v, %v, want all applied", steps, err)
	}
	if steps, err := migrate.Up(t.Context(), db); len(steps) != 0 || err != nil {
		t.Errorf("Up: got %v, %v, want nothing to do", steps, err)
	}
}

// withoutLastFile returns the migrations of an older build, and the number of its last migration.
func withoutLastFile(t *testing.T, current fs.FS) (older fs.FS, last int) {
	t.Helper()
	names, err := fs.Glob(current, "*.sql")
	check(t, err)
	files := fstest.MapFS{}
	for _, name := range names[:len(names)-1] {
		data, err := fs.ReadFile(current, name)
		check(t, err)
		files[name] = &fstest.MapFile{Data: data}
	}
	return files, len(files)
}

func TestGolangMigrateStartsAnOlderBuildWithEitherRemedy(t *testing.T) {
	t.Parallel()
	url := testenv.Database(t)
	open := func(files fs.FS) *golangmigrate.Migrate {
		source, err := iofs.New(files, ".")
		check(t, err)
		m, err := golangmigrate.NewWithSourceInstance("iofs", source, url+"&x-migrations-table=fenced_migrations")
		check(t, err)
		t.Cleanup(func() { _, _ = m.Close() })
		return m
	}
	olderFiles, last := withoutLastFile(t, migrations.UpFS())
	older, newer := open(olderFiles), open(migrations.UpFS())
	check(t, older.Up())
	check(t, newer.Up())
	db, err := fencedpg.OpenSQL("postgres", url, nil)
	check(t, err)
	defer func() { _ = db.Close() }()
	functions := functionsOf(t, db)
	if err := older.Up(); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("without a remedy: got %v, want fs.ErrNotExist", err)
	}

	// The first remedy skips Up, so Version must work without the newer file.
	if version, dirty, err := older.Version(); int(version) != last+1 || dirty || err != nil {
		t.Errorf("got the version %d, dirty %v, %v; want %d", version, dirty, err, last+1)
	}

	check(t, older.Force(last))
	if err := older.Up(); !errors.Is(err, golangmigrate.ErrNoChange) {
		t.Errorf("after Force: got %v, want ErrNoChange", err)
	}
	if functionsOf(t, db) != functions {
		t.Error("Force has changed the schema")
	}
	check(t, newer.Up()) // the next upgrade repeats the migration
	if functionsOf(t, db) != functions {
		t.Error("the repeated migration has changed the schema")
	}
}
