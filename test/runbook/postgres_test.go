package runbook_test

import (
	"context"
	"database/sql"
	"errors"
	"io/fs"
	"net/url"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	"github.com/fenced-go/fenced/migrations"
	"github.com/fenced-go/fenced/migrations/migrate"
)

func openPgx(t *testing.T, address string) *sql.DB {
	t.Helper()
	db, err := sql.Open("pgx", address)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func TestSchemaOfAnotherRoleHasItsRow(t *testing.T) {
	t.Parallel()
	server := testenv.NewPostgres(t)
	server.Do(t, "postgres", "CREATE ROLE former; GRANT CREATE ON DATABASE postgres TO former")
	testdb.Migrate(t, server.DirectURL("postgres")+"&role=former")
	db := openPgx(t, server.DirectURL("postgres"))
	_, err := migrate.Up(t.Context(), db)
	wantErrorsSection(t, err, migrating, nil)
	_, err = db.ExecContext(t.Context(), migrations.UpSQL())
	wantErrorsSection(t, err, migrating, nil)
}

// The superuser has installed an older schema, and handed it over with ALTER SCHEMA alone.
func TestRunbookHandsOverTheSchemaOfTheSuperuser(t *testing.T) {
	t.Parallel()
	ctx, server := t.Context(), testenv.NewPostgres(t)
	files, err := fs.Glob(migrations.UpFS(), "*.sql")
	must(t, err)
	var script []byte
	for i, name := range files {
		script, err = fs.ReadFile(migrations.UpFS(), name)
		must(t, err)
		if i < len(files)-1 {
			server.Do(t, "postgres", string(script))
		}
	}
	server.Do(t, "postgres", `CREATE TABLE stock AS SELECT 'a' AS shop, 1 AS n;
		SELECT fencedstore.protect_by('stock', 'shop', 'shop/');
		CREATE ROLE app;
		CREATE ROLE paused LOGIN PASSWORD 'x' IN ROLE app;
		CREATE ROLE successor LOGIN PASSWORD 'x' IN ROLE app;
		GRANT ALL ON stock TO app;
		GRANT USAGE ON SCHEMA fencedstore TO app;
		GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA fencedstore TO app;
		CREATE ROLE bank_owner;
		ALTER SCHEMA fencedstore OWNER TO bank_owner`)
	owner := openPgx(t, server.DirectURL("postgres")+"&role=bank_owner")
	_, err = owner.ExecContext(ctx, string(script))
	wantErrorsSection(t, err, migrating, nil)
	_, err = migrate.Up(ctx, owner)
	wantErrorsSection(t, err, migrating, nil)

	page, err := os.ReadFile("../../docs/internals/rare-postgres.md")
	must(t, err)
	server.Do(t, "postgres", regexp.MustCompile("DO [$]+ DECLARE object [^`]*").FindString(string(page)))
	if steps, err := migrate.Up(ctx, owner); len(steps) != 1 || err != nil {
		t.Fatalf("after the hand-over: got %v, %v, want one migration", steps, err)
	}
	const leftBehind = `SELECT relname FROM pg_class WHERE relnamespace = 'fencedstore'::regnamespace AND relowner <> 'bank_owner'::regrole
		UNION ALL SELECT proname FROM pg_proc WHERE pronamespace = 'fencedstore'::regnamespace AND proowner <> 'bank_owner'::regrole`
	if names := server.Do(t, "postgres", leftBehind); len(names) > 0 {
		t.Errorf("the superuser still owns %v", names)
	}

	wantTakeoverBetweenRoles(t, server)
}

// wantTakeoverBetweenRoles checks that the table stock is protected, and that the role successor
// can evict a transaction of the role paused.
func wantTakeoverBetweenRoles(t *testing.T, server *testenv.Postgres) {
	t.Helper()
	ctx := t.Context()
	open := func(role string) (*sql.DB, *postgres.SQLStore) {
		address, err := url.Parse(server.DirectURL("postgres"))
		must(t, err)
		address.User = url.UserPassword(role, "x")
		db, err := postgres.OpenSQL("pgx", address.String(), &postgres.ConnectorOptions{IdleTimeout: time.Hour})
		must(t, err)
		t.Cleanup(func() { _ = db.Close() })
		store, err := postgres.NewSQL(db, nil)
		must(t, err)
		return db, store
	}
	paused, pausedStore := open("paused")
	if _, err := paused.ExecContext(ctx, "UPDATE stock SET n = 2"); !errors.Is(err, fencedstore.ErrNoFence) {
		t.Errorf("a write without a fence: got %v, want ErrNoFence", err)
	}
	f := fencedstore.Fence{Resource: "shop/a", ID: 1, Holder: fencedstore.NewHolder()}
	must(t, pausedStore.Claim(ctx, f))
	tx, err := paused.BeginTx(fencedstore.NewContext(ctx, f), nil)
	must(t, err)
	defer func() { _ = tx.Rollback() }()
	_, err = tx.ExecContext(ctx, "UPDATE stock SET n = 3")
	must(t, err)

	successor, store := open("successor")
	locker := newLocker(t, testenv.NewRedis(t), fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	must(t, locker.Do(ctx, f.Resource, nil, func(ctx context.Context, _ fencedstore.Fence) error {
		_, err := successor.ExecContext(ctx, "UPDATE stock SET n = 4")
		return err
	}))
}

func TestIdleTimeoutHasItsRow(t *testing.T) {
	t.Parallel()
	db := openPgx(t, testenv.Database(t))
	tx, err := db.BeginTx(t.Context(), nil)
	must(t, err)
	defer func() { _ = tx.Rollback() }()
	var pid int
	must(t, tx.QueryRowContext(t.Context(), "SELECT pg_backend_pid() FROM set_config('idle_in_transaction_session_timeout', '1', true)").Scan(&pid))
	testenv.Eventually(t, patience, "the session has ended", func() bool {
		var sessions int
		must(t, db.QueryRowContext(t.Context(), "SELECT count(*) FROM pg_stat_activity WHERE pid = $1", pid).Scan(&sessions))
		return sessions == 0
	})
	_, err = tx.ExecContext(t.Context(), "SELECT 1")
	wantErrorsSection(t, err, idle, nil)
}
