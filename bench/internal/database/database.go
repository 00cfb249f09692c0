// Package database starts a Postgres server for a benchmark.
package database

import (
	"context"
	"database/sql"
	"errors"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// Start starts Postgres with its stock configuration, instead of the faster one that tests use.
// Each of settings is a name=value override. Start then calls [Prepare] on the database "postgres".
func Start(ctx context.Context, script string, settings ...string) (*testenv.Postgres, error) {
	var args []string
	for _, setting := range append([]string{
		"fsync=on", "full_page_writes=on", "synchronous_commit=on", "wal_level=replica",
		"max_connections=100", "shared_buffers=128MB", "jit=on",
	}, settings...) {
		args = append(args, "-c", setting)
	}
	server, err := testenv.StartPostgres(args...)
	if err != nil {
		return nil, err
	}
	if err := Prepare(ctx, server.DirectURL("postgres"), script); err != nil {
		return nil, errors.Join(err, server.Stop())
	}
	return server, nil
}

// Prepare installs fenced's schema in the database at url, and then runs script.
func Prepare(ctx context.Context, url, script string) (err error) {
	db, err := sql.Open("pgx", url)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if _, err := migrate.Up(ctx, db); err != nil {
		return err
	}
	_, err = db.ExecContext(ctx, script)
	return err
}
