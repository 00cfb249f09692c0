package migrate

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"time"

	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/unguarded"
	"github.com/fenced-go/fenced/migrations"
)

const (
	// LockID is the key of the advisory lock under which each step runs. It
	// differs from goose's own, so that an application may call [Up] while it
	// holds the lock of its own migrations.
	LockID int64 = 0x66656e636564 // "fenced"
	// LockTimeout is how long [Up] waits for another process that migrates.
	// A context may end the wait sooner.
	LockTimeout = 5 * time.Minute

	lockPoll = time.Second
)

// Step is one migration.
type Step struct {
	// Version is the number that the file's name begins with.
	Version int64
	// File is the migration's file name in migrations.FS.
	File string
	// AppliedAt is when the migration was applied, or the zero time if it is pending. goose stores
	// no time zone, so the time is right only if it is read with the same session time zone as it
	// was written.
	AppliedAt time.Time
}

// Up installs fenced's schema in the Postgres database of db, or brings it up to date. Call it
// where your other migrations run, with the role that runs them. It is safe to call from any number
// of processes at once; see the package documentation.
//
// Up applies every pending migration, and returns those that it applied itself, if any. If a step
// fails, the earlier ones stay, and are returned with the error. A nil ctx or db is a
// fencedstore.ErrInvalidArgument.
//
// If another tool installed the schema, or it was restored without its data, [Status] may list
// applied migrations as pending. Up repairs that: it reads the version from the schema itself,
// records it, and applies only later migrations. If a migration is recorded but missing from the
// schema, Up fails, and its error has the remedy.
//
// db may be limited to one connection, and may come from postgres.OpenSQL, even with Strict. The
// supported drivers are pgx (import _ "github.com/jackc/pgx/v5/stdlib"), lib/pq and bun's pgdriver.
// The fences of ctx are ignored.
//
// In the modes exec and simple_protocol, pgx reads only ISO dates. If the server has another
// DateStyle, add datestyle=ISO to the address, or Up fails with "already exists".
func Up(ctx context.Context, db *sql.DB) ([]Step, error) {
	return up(ctx, db, migrations.FS)
}

// Status lists all migrations, oldest first. It changes nothing, takes no lock
// and works on an empty database, where all are pending.
func Status(ctx context.Context, db *sql.DB) ([]Step, error) {
	if err := checkArguments(ctx, db); err != nil {
		return nil, err
	}
	steps, err := status(unguarded.NewContext(ctx), db)
	if err != nil {
		return nil, fmt.Errorf("migrate: status: %w", err)
	}
	return steps, nil
}

func up(ctx context.Context, db *sql.DB, files fs.FS) ([]Step, error) {
	if err := checkArguments(ctx, db); err != nil {
		return nil, err
	}
	steps, err := apply(unguarded.NewContext(ctx), db, files)
	if err != nil {
		return steps, fmt.Errorf("migrate: up: %w", err)
	}
	return steps, nil
}

func apply(ctx context.Context, db *sql.DB, files fs.FS) ([]Step, error) {
	if err := ensureSchema(ctx, db); err != nil {
		return nil, fmt.Errorf("create schema: %w", err)
	}
	if err := errors.Join(checkOwner(ctx, db), checkTable(ctx, db)); err != nil {
		return nil, err
	}
	if err := checkInstalled(ctx, db); err != nil {
		return nil, err
	}
	until := time.Now().Add(LockTimeout)
	if err := recordInstalled(ctx, db, until); err != nil {
		return nil, fmt.Errorf("record installed versions: %w", err)
	}
	p, err := newProvider(db, files)
	if err != nil {
		return nil, err
	}
	done, err := retryWhileBusy(ctx, until, func() ([]*goose.MigrationResult, error) {
		return p.Up(ctx) // takes the migration lock only if a migration is pending
	})
	steps := make([]Step, 0, len(done))
	for _, r := range done {
		steps = append(steps, step(r.Source, time.Now()))
	}
	return steps, err
}

func status(ctx context.Context, db *sql.DB) ([]Step, error) {
	p, err := newProvider(db, migrations.FS)
	if err != nil {
		return nil, err
	}
	if err := checkTable(ctx, db); err != nil {
		return nil, err
	}
	applied, err := appliedVersions(ctx, db)
	if err != nil {
		return nil, err
	}
	var steps []Step
	for _, s := range p.ListSources() {
		steps = append(steps, step(s, applied[s.Version]))
	}
	return steps, nil
}

func checkArguments(ctx context.Context, db *sql.DB) error {
	missing := ""
	switch {
	case ctx == nil:
		missing = "ctx"
	case db == nil:
		missing = "db"
	default:
		return nil
	}
	return &fencedstore.ArgumentError{Package: "migrate", Name: missing, Reason: "is nil"}
}

func step(s *goose.Source, at time.Time) Step {
	return Step{Version: s.Version, File: path.Base(s.Path), AppliedAt: at}
}

// newProvider returns a goose provider that ignores the application's Go migrations and version
// table. It needs no goose locker, because lockingFS makes each migration take the lock itself.
func newProvider(db *sql.DB, files fs.FS) (*goose.Provider, error) {
	versions, err := database.NewStore(database.DialectPostgres, migrations.TableName)
	if err != nil {
		return nil, err
	}
	return goose.NewProvider("", db, lockingFS{files}, // no dialect, because WithStore supplies it
		goose.WithStore(versions),
		goose.WithDisableGlobalRegistry(true),
	)
}
