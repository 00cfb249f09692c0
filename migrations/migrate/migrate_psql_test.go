package migrate_test

import (
	"errors"
	"io/fs"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// client runs psql or pg_dump on a database.
func client(t *testing.T, program, url, stdin string, args ...string) string {
	t.Helper()
	if _, err := exec.LookPath(program); err != nil {
		testenv.Missing(t, "postgres", program+" is not on the PATH")
	}
	cmd := exec.CommandContext(t.Context(), program, append(args, "--dbname", url)...)
	var stderr strings.Builder
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %v: %v\n%s", program, args, err, &stderr)
	}
	return string(out)
}

// dump returns the output of pg_dump without the \restrict lines, which contain a random key.
func dump(t *testing.T, url string, args ...string) string {
	t.Helper()
	return regexp.MustCompile(`(?m)^\\(un)?restrict .*`).ReplaceAllString(client(t, "pg_dump", url, "", args...), "")
}

// localDatabases starts a server of pg_dump's version, and returns a function that creates
// databases there. Their default privileges grant every new table to the role app.
func localDatabases(t *testing.T) func() string {
	t.Helper()
	server := testenv.NewPostgres(t)
	server.Do(t, "postgres", "CREATE ROLE app")
	return func() string {
		name := server.NewDatabase(t)
		server.Do(t, name, "ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO app")
		return server.DirectURL(name)
	}
}

func mustUp(t *testing.T, url string) []migrate.Step {
	t.Helper()
	steps, err := migrate.Up(t.Context(), open(t, url))
	if err != nil {
		t.Fatal(err)
	}
	return steps
}

func TestPsqlOnALiveDatabaseChangesNothing(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	url := localDatabases(t)()
	mustUp(t, url)
	mustExec(t, open(t, url), `CREATE TABLE stock (n int); CREATE TABLE account (id int);
		SELECT fencedstore.protect('stock', 'stock'), fencedstore.fence_rows('account'), fencedstore.once('k'), fencedstore.claim('stock', 7, 'h', 100);
		GRANT SELECT ON fencedstore.warnings TO app`)
	want := dump(t, url)
	for _, flags := range []string{"", "-1", "-1 -v ON_ERROR_ROLLBACK=on"} {
		for _, file := range sqlFiles(t) {
			client(t, "psql", url, concat(t, migrations.FS, file), strings.Fields(flags+" -X -f -")...)
			if dump(t, url) != want {
				t.Fatalf("psql %s -f %s changed the database", flags, file)
			}
		}
	}
	client(t, "psql", url, migrations.UpSQL(), "-X")
	if dump(t, url) != want {
		t.Error("UpSQL changed the database")
	}
}

func concat(t *testing.T, files fs.FS, pattern string) string {
	t.Helper()
	names, _ := fs.Glob(files, pattern)
	var all strings.Builder
	for _, name := range names {
		data, err := fs.ReadFile(files, name)
		if err != nil {
			t.Fatal(err)
		}
		all.Write(data)
	}
	return all.String()
}

func TestUpContinuesWhereAnotherToolStopped(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	newDatabase := localDatabases(t)
	reference := newDatabase()
	all := len(mustUp(t, reference))
	// Exclude the version table, which differs between releases of goose.
	schema := []string{"--schema-only", "--exclude-table", migrations.TableName + "*"}
	for name, c := range map[string]struct {
		script  string
		pending int
	}{
		"UpSQL":            {migrations.UpSQL(), 0},
		"part of UpFS":     {concat(t, migrations.UpFS(), "0000[12]*"), all - 2},
		"goose files":      {concat(t, migrations.FS, "*"), 0},
		"one goose file":   {concat(t, migrations.FS, "00001*"), all - 1},
		"schema-only dump": {"ALTER DEFAULT PRIVILEGES REVOKE ALL ON TABLES FROM app;" + dump(t, reference, "--schema-only"), 0},
	} {
		url := newDatabase()
		client(t, "psql", url, c.script, "-X", "-v", "ON_ERROR_STOP=1")
		if steps := mustUp(t, url); len(steps) != c.pending {
			t.Errorf("%s: Up applied %v, want %d steps", name, steps, c.pending)
		}
		if dump(t, url, schema...) != dump(t, reference, schema...) {
			t.Errorf("%s: the schema differs from that of Up", name)
		}
		db := open(t, url)
		if n := count(t, db, "SELECT count(*) FROM fencedstore.goose_version WHERE NOT has_table_privilege('app', tableoid, 'insert')"); n != all+1 {
			t.Errorf("%s: got %d versions in a table that only its owner writes, want %d", name, n, all+1)
		}
		down(t, db)
		if n := count(t, db, "SELECT count(to_regclass('fencedstore.fence'))"); n != 0 {
			t.Errorf("%s: goose down left the table of fences", name)
		}
	}
}

func TestUpSQLWaitsForOtherMigrators(t *testing.T) {
	t.Parallel()
	db := open(t, testenv.Database(t))
	holdLock(t, db)
	if _, err := db.ExecContext(t.Context(), "SET lock_timeout = 10;"+migrations.UpSQL()); err == nil || !strings.Contains(err.Error(), "55P03") {
		t.Errorf("got %v, want a lock timeout", err)
	}
}

// An advisory lock does not refresh the session's cache of the catalog. The script sees the other
// migrator's schema only because its first query locks pg_proc, which does.
func TestUpSQLSeesTheSchemaThatItHasWaitedFor(t *testing.T) {
	t.Parallel()
	url := testenv.Database(t)
	db, second := open(t, url), open(t, url)
	second.SetMaxOpenConns(1)
	// Fill the cache with all that the script looks up, and with the fact that the schema is missing.
	mustExec(t, second, "BEGIN;"+migrations.UpSQL()+"ROLLBACK")
	mustExec(t, second, "SELECT to_regprocedure('fencedstore.version()'), to_regnamespace('fencedstore')")
	first, err := db.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := first.ExecContext(t.Context(), migrations.UpSQL()); err != nil {
		t.Fatal(err)
	}

	ended := make(chan error, 1)
	go func() {
		_, err := second.ExecContext(t.Context(), migrations.UpSQL())
		ended <- err
	}()
	testenv.Eventually(t, within, "the second script waits for the first", func() bool {
		return len(ended) > 0 || count(t, db, sessionLocks+" AND NOT granted") == 1
	})
	if err := errors.Join(first.Commit(), <-ended); err != nil {
		t.Error(err)
	}
}
