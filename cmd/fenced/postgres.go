package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/fenced-go/fenced/cmd/fenced/internal/explain"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/userinput"
	"github.com/fenced-go/fenced/migrations/migrate"
)

func (s *servers) postgresConfig() (*pgxpool.Config, error) {
	if userinput.IsMySQL(s.postgresURL) {
		return nil, errors.New("--postgres: this is a MySQL address: pass it to --mysql or FENCED_MYSQL")
	}
	config, err := userinput.Postgres(s.postgresURL, pgxpool.ParseConfig)
	if err != nil {
		return nil, fmt.Errorf("--postgres: %w", err)
	}
	conn := config.ConnConfig
	conn.ConnectTimeout = cmp.Or(conn.ConnectTimeout, connectTimeout)
	conn.RuntimeParams["application_name"] = cmp.Or(conn.RuntimeParams["application_name"], "fenced")
	conn.DefaultQueryExecMode = pgx.QueryExecModeExec // works behind any pooler
	// In that mode, pgx reads times as text, and parses only ISO dates. Jobs do not inherit this setting.
	maps.DeleteFunc(conn.RuntimeParams, func(name, _ string) bool { return strings.EqualFold(name, "DateStyle") })
	conn.RuntimeParams["DateStyle"] = "ISO"
	postgres.WatchReplication(conn)
	return config, nil
}

func (s *servers) connectPostgres(ctx context.Context) error {
	config, err := s.postgresConfig()
	if err != nil {
		return err
	}
	if s.pool, err = pgxpool.NewWithConfig(context.WithoutCancel(ctx), config); err != nil {
		return err
	}
	if err := ping(ctx, s.pool); err != nil {
		return fmt.Errorf("cannot use Postgres: %w", explainSettings(err, config.ConnConfig.RuntimeParams))
	}
	if s.postgres, err = postgres.New(s.pool, &postgres.Options{Logger: stderrLogger()}); err != nil {
		return err
	}
	s.db = postgresDatabase{s}
	return nil
}

// wakeUpTimeout is how long we wait for Postgres' first answer after the login. It is long, because
// a pooler accepts logins even while it is paused or its database is still waking up.
const wakeUpTimeout = 50 * time.Second

// ping checks that Postgres responds. Connecting is limited by the address's connect_timeout. The
// ping itself gets at least wakeUpTimeout.
func ping(ctx context.Context, pool *pgxpool.Pool) error {
	conn, err := pool.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	timeout := max(wakeUpTimeout, pool.Config().ConnConfig.ConnectTimeout)
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err = conn.Ping(limited)
	if err == nil || limited.Err() == nil {
		return err
	}
	return cmp.Or(ctx.Err(), fmt.Errorf("it has accepted the login, but has not answered within %v; "+
		"check whether its pooler is paused, or has no free connection to the database", timeout))
}

// closePool closes pool, but waits at most closeTimeout. pgx would wait 15 s for an unresponsive
// server.
func closePool(pool *pgxpool.Pool) {
	closed := make(chan struct{})
	go func() {
		pool.Close()
		close(closed)
	}()
	select {
	case <-closed:
	case <-time.After(closeTimeout):
	}
}

// addRoleToRemedy adds our Postgres role's name to the advice in a permission error. The errors of
// claims and guards lack that name. Other errors are returned unchanged.
func (s *servers) addRoleToRemedy(ctx context.Context, err error) error {
	refusal, isRefusal := errors.AsType[*pgconn.PgError](err)
	_, hasRole := errors.AsType[*postgres.RightsError](err)
	if !errors.Is(err, postgres.ErrRights) || !isRefusal || hasRole {
		return err
	}
	return fmt.Errorf("%w: %w; %s", postgres.ErrRights, refusal, s.grantsRemedy(ctx))
}

// grantsRemedy returns advice that tells the operator how to grant our Postgres role the privileges
// that a service needs.
func (s *servers) grantsRemedy(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	// Build a RightsError only to reuse its advice text. The privilege is a placeholder, which the
	// advice does not mention.
	rights := &postgres.RightsError{Missing: []string{"USAGE ON SCHEMA fencedstore"}}
	if err := s.pool.QueryRow(ctx, "select quote_ident(current_user)").Scan(&rights.Role); err != nil {
		return runGrants
	}
	return explain.Remedy(rights, runGrants)
}

// postgresDatabase implements [database]. It does not own its connection pool, because "fenced run"
// also uses that pool directly.
type postgresDatabase struct{ s *servers }

// String implements [database].
func (d postgresDatabase) String() string {
	c := d.s.pool.Config().ConnConfig
	return fmt.Sprintf("database %q at %s:%d", cmp.Or(c.Database, c.User), c.Host, c.Port)
}

func (d postgresDatabase) claimer() fencedstore.Claimer { return d.s.postgres }

func (d postgresDatabase) verify(ctx context.Context, f fencedstore.Fence) error {
	return d.s.postgres.InTx(ctx, f, func(pgx.Tx) error { return nil })
}

func (d postgresDatabase) closeIdle() { d.s.pool.Reset() }

func (d postgresDatabase) inspect(ctx context.Context, names ...string) ([]markView, error) {
	marks, err := d.s.postgres.Inspect(ctx, names...)
	return mapSlice(marks, func(m postgres.Mark) markView {
		return markView{m.ID, m.ClaimedAt, mapSlice(m.Sessions, func(s postgres.Session) sessionView {
			return sessionView{PID: int64(s.PID), State: s.State, Since: s.Since, Application: s.Application, Prepared: s.Prepared}
		})}
	}), err
}

func (d postgresDatabase) evict(ctx context.Context, name string) ([]int64, error) {
	pids, err := d.s.postgres.Evict(ctx, name)
	return mapSlice(pids, func(pid int32) int64 { return int64(pid) }), err
}

func (d postgresDatabase) raise(ctx context.Context, id int64) (int64, error) {
	return d.s.postgres.Raise(ctx, id)
}

func (d postgresDatabase) forget(ctx context.Context, age time.Duration, oneCounter bool) (deleted int64, more bool, err error) {
	deleted, err = d.s.postgres.Forget(ctx, age, &postgres.ForgetOptions{OneCounter: oneCounter})
	return deleted, deleted > 0, err
}

func (d postgresDatabase) migrateUp(ctx context.Context) ([]migrationView, error) {
	applied, err := d.migrations(ctx, migrate.Up)
	if len(applied) > 0 && applied[0].Version == 1 {
		warnf("%s", backupNotice)
	}
	return applied, err
}

// backupNotice warns that the newly created schema can break pg_dump. Without it, the operator
// would find out only when a backup fails.
const backupNotice = "default privileges do not apply to the new schema fencedstore, so pg_dump now fails for a role that relies on them; " +
	"for the role of your backups, a superuser must run: GRANT pg_read_all_data TO ROLE;"

func (d postgresDatabase) migrationStatus(ctx context.Context) ([]migrationView, error) {
	return d.migrations(ctx, migrate.Status)
}

func (d postgresDatabase) migrations(ctx context.Context, do func(context.Context, *sql.DB) ([]migrate.Step, error)) ([]migrationView, error) {
	db := stdlib.OpenDBFromPool(d.s.pool)
	defer func() { _ = db.Close() }()
	steps, err := do(ctx, db)
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Code == "42501" { // insufficient_privilege
		err = fmt.Errorf("%w; connect as the role that owns the schema fencedstore, or that may create it", err)
	}
	return mapSlice(steps, func(s migrate.Step) migrationView { return newMigrationView(s.Version, s.File, !s.AppliedAt.IsZero()) }), err
}

func (d postgresDatabase) check(ctx context.Context, r *report) error {
	return r.checkPostgres(ctx, d.s)
}
