package runbook_test

import (
	"database/sql"
	"testing"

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
