package drivers_test

import (
	"testing"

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
