package migrate_test

import (
	"database/sql"
	"errors"
	"net/url"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

func withSetting(tb testing.TB, text, name, value string) string {
	tb.Helper()
	u, err := url.Parse(text)
	if err != nil {
		tb.Fatal(err)
	}
	q := u.Query()
	q.Set(name, value)
	u.RawQuery = strings.ReplaceAll(q.Encode(), "+", "%20") // pgx does not decode "+" as a space
	return u.String()
}

// Behind a transaction pooler, a session outlives its client. The migration lock must end with each
// step's transaction, or a killed migrator would leave it held.
func TestNoLockIsLeftBehindATransactionPooler(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	direct := testenv.Database(t)
	bouncer := testenv.NewPgBouncer(t, direct, "server_round_robin = 1", "default_pool_size = 4")
	pooled := withSetting(t, bouncer.URL(t, direct), "default_query_exec_mode", "exec")
	db, watch := open(t, pooled), open(t, direct)
	slow := migratorRole.Start(t, migratorConfig{URL: pooled, Slow: true})
	testenv.Eventually(t, within, "the child is at its step", func() bool { return count(t, watch, sessionLocks) == 1 })
	slow.Kill(t)
	applied := make(chan int, 4)
	for range cap(applied) {
		go func() {
			steps, err := migrate.Up(t.Context(), db)
			if err != nil {
				t.Error(err)
			}
			applied <- len(steps)
		}()
	}
	sum := 0
	for range cap(applied) {
		sum += <-applied
	}
	if sum != len(sqlFiles(t)) {
		t.Errorf("%d steps were applied together, want %d", sum, len(sqlFiles(t)))
	}
	if steps, err := migrate.Up(t.Context(), db); err != nil || len(steps) != 0 {
		t.Errorf("once more: %v, %v", steps, err)
	}
	if got := count(t, watch, sessionLocks); got != 0 {
		t.Errorf("%d advisory locks are left", got)
	}
}

// A migrator that waits for the lock must keep no transaction open, because that
// could block others.
func TestWaitingHoldsNothing(t *testing.T) {
	t.Parallel()
	direct := testenv.Database(t)
	watch := open(t, direct)
	if _, err := migrate.Up(t.Context(), watch); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	func() {
		tx, err := watch.BeginTx(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = tx.Rollback() }()
		if _, err := tx.ExecContext(t.Context(), "SELECT pg_advisory_xact_lock($1)", migrate.LockID); err != nil {
			t.Fatal(err)
		}
		named, err := url.Parse(direct)
		if err != nil {
			t.Fatal(err)
		}
		named.RawQuery += "&application_name=waiter"
		waiter := open(t, named.String())
		go func() {
			_, err := migrate.UpFiles(t.Context(), waiter, withMore(t, fstest.MapFS{"00999_more.sql": step("SELECT 1;")}))
			done <- err
		}()
		const idle = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'waiter' AND state = 'idle' AND query ILIKE 'rollback%'"
		testenv.Eventually(t, within, "the waiter has asked and given its transaction up", func() bool { return count(t, watch, idle) == 1 })
	}()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestStepThatCannotLockIsRefused(t *testing.T) {
	t.Parallel()
	db := open(t, testenv.Database(t))
	for name, text := range map[string]string{
		"no transaction": "-- +goose NO TRANSACTION\n-- +goose Up\nSELECT 1;\n",
		"no Up part":     "SELECT 1;\n",
	} {
		files := fstest.MapFS{"00001_bad.sql": &fstest.MapFile{Data: []byte(text)}}
		if steps, err := migrate.UpFiles(t.Context(), db, files); err == nil || len(steps) != 0 {
			t.Errorf("%s: UpFiles = %v, %v; want no steps and an error", name, steps, err)
		}
	}
}

// A step takes the migration lock, and then checks which migrations are applied. It must run at
// read committed, or an old snapshot could make it apply a migration twice.
func TestStepsRunAtReadCommittedAndAreNotLeftIdle(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, value, want string }{
		{"default_transaction_isolation", "repeatable read", "read committed 1min"},
		{"default_transaction_isolation", "serializable", "read committed 1min"},
		{"idle_in_transaction_session_timeout", "7s", "read committed 7s"},
	} {
		db := open(t, withSetting(t, testenv.Database(t), c.name, c.value))
		files := fstest.MapFS{"00001_note.sql": step("CREATE TABLE note AS SELECT current_setting('transaction_isolation') || ' '" +
			" || current_setting('idle_in_transaction_session_timeout') AS text;")}
		if _, err := migrate.UpFiles(t.Context(), db, files); err != nil {
			t.Fatal(err)
		}
		var got string
		if err := db.QueryRowContext(t.Context(), "SELECT text FROM note").Scan(&got); err != nil || got != c.want {
			t.Errorf("with %s = %s: a step ran at %q, %v, want %q", c.name, c.value, got, err, c.want)
		}
	}
}

// The schema is installed but the version table is empty, so Up refills the table. Up must poll for
// the lock here too. A blocking wait would keep a transaction open and ignore LockTimeout.
func TestRecordingInstalledVersionsPollsForTheLock(t *testing.T) {
	t.Parallel()
	address := testenv.Database(t)
	db := open(t, address)
	waiter := open(t, address)
	mustUp(t, address)
	recorded := count(t, db, "SELECT count(*) FROM fencedstore.goose_version")
	if _, err := db.ExecContext(t.Context(), "DELETE FROM fencedstore.goose_version"); err != nil {
		t.Fatal(err)
	}
	other, err := db.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = other.Rollback() }()
	if _, err := other.ExecContext(t.Context(), "SELECT pg_advisory_xact_lock($1)", migrate.LockID); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() {
		_, err := migrate.Up(t.Context(), waiter)
		done <- err
	}()

	const idle = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle' AND query ~ 'DO [$]'"
	testenv.Eventually(t, within, "the waiter is idle between its attempts", func() bool { return count(t, db, idle) > 0 })
	if err := errors.Join(other.Rollback(), <-done); err != nil {
		t.Fatal(err)
	}
	if got := count(t, db, "SELECT count(*) FROM fencedstore.goose_version"); got != recorded {
		t.Errorf("got %d recorded versions, want %d", got, recorded)
	}
}

// If Up recorded versions at repeatable read, its snapshot would predate the migration lock. Two
// processes could then record the same versions.
func TestInstalledVersionsAreRecordedAtReadCommitted(t *testing.T) {
	t.Parallel()
	address := withSetting(t, testenv.Database(t), "default_transaction_isolation", "repeatable read")
	mustUp(t, address)
	bare := open(t, address)
	const require = "ALTER TABLE fencedstore.goose_version ADD CHECK (current_setting('transaction_isolation') = 'read committed') NOT VALID"
	if _, err := bare.ExecContext(t.Context(), require); err != nil {
		t.Fatal(err)
	}
	wrapped, err := postgres.OpenSQL("pgx", address, &postgres.ConnectorOptions{Strict: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = wrapped.Close() })
	for name, db := range map[string]*sql.DB{"bare": bare, "wrapped": wrapped} {
		if _, err := bare.ExecContext(t.Context(), "DELETE FROM fencedstore.goose_version"); err != nil {
			t.Fatal(err)
		}
		if steps, err := migrate.Up(t.Context(), db); err != nil || len(steps) != 0 {
			t.Errorf("%s: got %v and %v, want no step and no error", name, steps, err)
		}
	}
}
