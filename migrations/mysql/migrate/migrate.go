// Package migrate applies the migrations of package migrations/mysql with goose:
//
//	if _, err := migrate.Up(ctx, db); err != nil {
//		return err
//	}
//
// The migrations record their own version in the table fenced_state. So the version is correct
// whichever tool has applied the migrations. [Up] does not touch your application's
// goose_db_version table, and does not run your application's Go migrations.
//
// db must use the driver github.com/go-sql-driver/mysql, with or without parseTime. db may be
// limited to one connection. db may also come from mysql.OpenSQL, even with the option Strict.
//
// Up ignores the fences in ctx, because DDL cannot be guarded. Up returns
// [fencedstore.ErrInvalidArgument] if ctx or db is nil, or if the DSN names no database.
package migrate

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path"

	"github.com/pressly/goose/v3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/unguarded"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

// Step is one migration.
type Step struct {
	// Version is the number that the file's name begins with.
	Version int64
	// File is the migration's file name in the FS of package migrations/mysql.
	File string
	// Applied reports whether the database has reached this version, whichever tool migrated it.
	Applied bool
}

// Up applies every pending migration and returns those that it applied itself. Any number of
// processes may call it at once: a named lock serializes them, and each waits at most [LockTimeout]
// for that lock. When a step fails the earlier ones stay, and are returned with the error; the next
// call repeats the step.
//
// If nothing is pending, or the schema is newer than this release, Up takes no lock and needs only
// SELECT on fenced_marks and fenced_state.
//
// Up recreates a missing table or a missing row of fenced_state, as after restoring a schema-only
// dump. It cannot recover lost claims. If older holders may still be running, lock them out
// afterwards with mysql.SQLStore.Raise.
func Up(ctx context.Context, db *sql.DB) ([]Step, error) {
	p, err := newProvider(ctx, db)
	if err != nil {
		return nil, err
	}
	results, err := p.Up(unguarded.NewContext(ctx))
	if partial, ok := errors.AsType[*goose.PartialError](err); ok {
		results = partial.Applied
	}
	var steps []Step
	for _, r := range results {
		steps = append(steps, newStep(r.Source, true))
	}
	return steps, wrapError("up", err)
}

// Status lists all migrations, oldest first. It changes nothing, takes no lock and works on an empty
// database, where all are pending.
func Status(ctx context.Context, db *sql.DB) ([]Step, error) {
	p, err := newProvider(ctx, db)
	if err != nil {
		return nil, err
	}
	conn, err := db.Conn(ctx)
	if err != nil {
		return nil, wrapError("status", err)
	}
	defer func() { _ = conn.Close() }()
	// Read the version directly, because goose's own Status would take the migration lock.
	installed, err := versions{}.GetLatestVersion(unguarded.NewContext(ctx), conn)
	if err != nil {
		return nil, wrapError("status", err)
	}
	var steps []Step
	for _, s := range p.ListSources() {
		steps = append(steps, newStep(s, s.Version <= installed))
	}
	return steps, nil
}

func newStep(s *goose.Source, applied bool) Step {
	return Step{Version: s.Version, File: path.Base(s.Path), Applied: applied}
}

func newProvider(ctx context.Context, db *sql.DB) (*goose.Provider, error) {
	switch {
	case ctx == nil:
		return nil, invalid("ctx", "is nil")
	case db == nil:
		return nil, invalid("db", "is nil")
	}
	return goose.NewProvider("", db, migrations.FS, // no dialect, because WithStore supplies it
		goose.WithStore(versions{}), goose.WithSessionLocker(locker{}), goose.WithDisableGlobalRegistry(true))
}

func invalid(name, reason string) error {
	return &fencedstore.ArgumentError{Package: "migrate", Name: name, Reason: reason}
}

// wrapError adds op and a remedy to err, which may be nil.
func wrapError(op string, err error) error {
	switch {
	case err == nil:
		return nil
	case hasCode(err, codeNoDatabase):
		return invalid("db", "selects no database: name one in the DSN")
	case hasCode(err, codeTableDenied):
		return fmt.Errorf("migrate: %s: the account needs SELECT on fenced_marks and fenced_state, and to install them CREATE, INSERT and UPDATE: %w", op, err)
	}
	return fmt.Errorf("migrate: %s: %w", op, err)
}
