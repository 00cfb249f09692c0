package main

import (
	"cmp"
	"database/sql"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/pressly/goose/v3"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// These tests follow the advice that fenced prints, and check that no data is lost.

// output returns the standard output of a command line, whatever its exit code is.
func (s *shell) output(line string) string {
	s.t.Helper()
	out, _ := s.command(line).Output()
	return strings.TrimSpace(string(out))
}

type printedFinding struct{ Text, Remedy string }

func (s *shell) remedies() []printedFinding {
	s.t.Helper()
	var r struct{ Findings []printedFinding }
	must(s.t, json.Unmarshal([]byte(s.output("fenced check --json")), &r))
	return slices.DeleteFunc(r.Findings, func(f printedFinding) bool { return f.Remedy == "" })
}

// defaultRedis is a Redis with a configuration file that sets only its address and its folder.
type defaultRedis struct {
	s       *shell
	cli     string // the redis-cli command, with its address
	process *testenv.Process
}

func (s *shell) withDefaultRedis() *defaultRedis {
	s.t.Helper()
	port, err := testenv.NewPort()
	must(s.t, err)
	s.t.Cleanup(port.Release)
	s.write("redis.conf", fmt.Sprintf("bind 127.0.0.1\nport %d\ndir %s", port.Number, s.dir))
	s.env = append(s.env, "FENCED_REDIS="+port.Addr())
	r := &defaultRedis{s: s, cli: fmt.Sprintf("redis-cli -h 127.0.0.1 -p %d ", port.Number)}
	r.start()
	return r
}

func (r *defaultRedis) start() {
	r.s.t.Helper()
	server, err := exec.LookPath(cmp.Or(os.Getenv("FENCED_TEST_REDIS_SERVER"), "redis-server"))
	if err != nil {
		testenv.Missing(r.s.t, "redis", err.Error())
	}
	r.process = r.s.start(shellWords(server, "./redis.conf"), "Ready to accept connections")
}

func (r *defaultRedis) restart() {
	r.s.t.Helper()
	r.s.want(r.cli+"SHUTDOWN", 0, "")
	must(r.s.t, r.process.Wait(r.s.t, within))
	r.start()
}

// steps matches the commands in a remedy's text, and the INFO fields that it says to wait for.
var steps = regexp.MustCompile(`CONFIG SET [\w-]+ \w+|CONFIG REWRITE|aof_\w+:\w+|fenced migrate up|ALTER ROLE .*?'5min'|SELECT fencedstore\.protect\(.*\)`)

func (r *defaultRedis) follow(remedy string) {
	s := r.s
	s.t.Helper()
	for _, step := range steps.FindAllString(remedy, -1) {
		switch {
		case strings.HasPrefix(step, "CONFIG"):
			s.want(r.cli+step, 0, "^OK\n$")
		case strings.HasPrefix(step, "aof_"):
			testenv.Eventually(s.t, within, step, func() bool { return strings.Contains(s.output(r.cli+"INFO persistence"), step) })
		case strings.HasPrefix(step, "fenced"):
			s.want(step, 0, "")
		default:
			s.write("step.sql", strings.NewReplacer("'TABLE'", "'stock'", "'NAME'", "'inventory'").Replace(step))
			s.want(psql+"-v ON_ERROR_STOP=1 -f step.sql", 0, "")
		}
	}
}

func TestRemediesOfCheckClearTheirFindingsAndKeepTheData(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t)
	redis := s.withDefaultRedis()
	s.want(redis.cli+`EVAL "for i = 1, 50000 do redis.call('SET', 'cart:' .. i, i) end" 0`, 0, "")
	server := testenv.NewPostgres(t, "-c", "fsync=on")
	server.Do(t, "postgres", "CREATE TABLE stock AS SELECT generate_series(1, 1000) AS n")
	s.env = append(s.env, "FENCED_POSTGRES="+server.DirectURL("postgres"))

	// Two rounds are needed: "fenced check" reports unprotected tables only after the first round
	// has installed the schema.
	const rounds = 2
	for range rounds {
		for _, f := range s.remedies() {
			redis.follow(f.Remedy)
		}
	}
	redis.restart()
	server.Kill(t)
	server.Start(t)

	// Only one finding may remain: the table stock is now "on trial", that is, protected in
	// warn-only mode.
	if left := s.remedies(); len(left) != 1 || !strings.Contains(left[0].Text, "stock is on trial") {
		t.Errorf("got the findings %+v, want only the trial", left)
	}
	s.want(redis.cli+"--scan --pattern 'cart:*' | sort -u | wc -l", 0, "^50000\n$")
	s.want(psql+"-Atc 'SELECT count(*) FROM stock'", 0, "^1000\n$")
}

// After a credential rotation, the new login does not own the schema, but is a member of the owning
// role. The migration must then advise switching to that role.
func TestAdviceForASchemaOfAnotherRoleKeepsTheSchema(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	server := testenv.NewPostgres(t)
	server.Do(t, "postgres", `CREATE ROLE "Old owner" LOGIN PASSWORD 'x'; GRANT CREATE ON DATABASE postgres TO "Old owner";
		CREATE ROLE rotated LOGIN PASSWORD 'x' IN ROLE "Old owner"`)
	as := func(role string) string {
		address, err := url.Parse(server.DirectURL("postgres"))
		must(t, err)
		address.User = url.UserPassword(role, "x")
		return address.String()
	}
	testdb.Migrate(t, as("Old owner"))
	s := newShell(t)
	s.env = append(s.env, "FENCED_POSTGRES="+as("rotated"))
	s.want("fenced run billing --once night -- true", 0, "")

	// An attacker could plant a function like this one. If the migration calls it, it fails with a
	// division by zero.
	server.Do(t, "postgres", "CREATE FUNCTION public.format(text, name) RETURNS text LANGUAGE sql AS 'SELECT (1 / 0)::text'")
	const script = " | " + psql + "-q -v ON_ERROR_STOP=1 -v VERBOSITY=terse" // terse hides an error's hint, as pgx does
	setRole := regexp.MustCompile(`SET ROLE .*?;`)
	for _, migrate := range []string{"fenced migrate sql" + script, "cat " + pathOf(t, "../../migrations") + "/*.sql" + script} {
		refusal := s.output("{ " + migrate + "; } 2>&1")
		if strings.Contains(refusal, "Drop it") || !strings.Contains(refusal, "role=") {
			t.Errorf("got %q, want advice for the address, and none to drop the schema", refusal)
		}
		s.write("role.sql", setRole.FindString(refusal))
		s.want(strings.Replace(migrate, script, " | cat role.sql -"+script, 1), 0, "")
	}
	refusal := s.output("fenced migrate up 2>&1")
	if !setRole.MatchString(refusal) {
		t.Errorf("got %q, want SET ROLE", refusal)
	}
	setting := regexp.MustCompile(`role=\S+`).FindString(refusal)
	s.want(`fenced migrate up --postgres "$FENCED_POSTGRES&`+setting+`"`, 0, "up to date")

	server.Do(t, "postgres", `CREATE ROLE bank_owner; GRANT bank_owner TO rotated; REASSIGN OWNED BY "Old owner" TO bank_owner`)
	s.want(`fenced migrate up --postgres "$FENCED_POSTGRES&role=bank_owner"`, 0, "up to date")
	s.redis.Do(t, "FLUSHALL")
	s.want("fenced run billing --once night -- false", 0, "skipped")
}

func pathOf(t *testing.T, relative string) string {
	t.Helper()
	path, err := filepath.Abs(relative)
	must(t, err)
	return path
}

func TestManualsGooseFileInstallsTheSchema(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	server := testenv.SharedPostgres(t)
	s := newShell(t)
	s.db = server.NewDatabase(t)
	s.env = append(s.env, "FENCED_POSTGRES="+server.DirectURL(s.db))
	db, err := sql.Open("pgx", server.DirectURL(s.db))
	must(t, err)
	defer func() { _ = db.Close() }()
	gooseUp := func() {
		provider, err := goose.NewProvider(goose.DialectPostgres, db, os.DirFS(s.dir))
		must(t, err)
		_, err = provider.Up(t.Context())
		must(t, err)
	}
	s.write("00001_stock.sql", "-- +goose Up\nCREATE TABLE stock AS SELECT 7 AS n;")
	recipe := pageBlock(t, "../../docs/postgres.md", "StatementBegin")
	s.want(recipe, 0, "^$")
	gooseUp()
	s.want("fenced run billing --once night -- true", 0, "^$")

	s.want(strings.Replace(recipe, "00002", "00003", 1), 0, "^$") // simulates an upgrade
	gooseUp()
	s.want("fenced migrate up", 0, "up to date")
	if got := s.sql("SELECT (SELECT n FROM stock), (SELECT count(*) FROM fencedstore.once), max(version_id) FROM goose_db_version"); got != "[[7 1 3]]" {
		t.Errorf("got %s, want the row, the finished key, and version 3", got)
	}
}

func TestManualsDataMigrationChangesAllRowsAndKeepsTheProtection(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	s.sql(`CREATE TABLE invoices (account_id int, currency text CHECK (currency = 'EUR' AND account_id > 0 OR currency IS NULL));
		INSERT INTO invoices SELECT generate_series(0, 3);
		SELECT fencedstore.protect_by('invoices', 'account_id', 'account/')`)
	s.write("migration.sql", pageBlock(t, "../../docs/protect.md", "fencedstore.unprotect"))
	s.env = append(s.env, "PGOPTIONS=-c default_transaction_isolation=serializable")
	const unfenced = psql + "-c 'DELETE FROM invoices'"

	s.want(psql+"-f migration.sql", 0, "violates check constraint.*ROLLBACK")
	s.want(unfenced, 1, "refused")

	s.sql("ALTER TABLE invoices DROP CONSTRAINT invoices_check")
	s.want(psql+"-v ON_ERROR_STOP=1 -f migration.sql", 0, "UPDATE 4.*COMMIT")
	s.want(unfenced, 1, "refused")
	s.want("PGOPTIONS= fenced run account/1 -- "+psql+"-c 'DELETE FROM invoices WHERE account_id = 1'", 0, "DELETE 1")
}

func TestManualsMigrationsRunUnderTheLockAndRenameTheColumn(t *testing.T) {
	t.Parallel()
	const page = "../../docs/protect.md"
	s := newShell(t).withPostgres()
	s.sql("CREATE TABLE stock AS SELECT NULL::text AS unit; CREATE TABLE invoices AS SELECT 1 AS account_id")
	s.sql(pageBlock(t, page, "protect('stock'"))
	s.want(pageBlock(t, page, "fenced run inventory"), 0, "^UPDATE 1\n$")

	s.sql(pageBlock(t, page, "RENAME COLUMN"))
	const remove = psql + "-c 'DELETE FROM invoices'"
	s.want(remove, 1, "refused")
	s.want("fenced run account/1 -- "+remove, 0, "DELETE 1")
}

func TestRunbookRepeatsANightExactlyOnceAfterAnyRestoreOfPostgres(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for name, flags := range map[string]string{"the whole database": "", "only the application's schema": "-n public"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := testenv.NewPostgres(t) // a local server, so that its version matches pg_dump
			testdb.Migrate(t, server.DirectURL("postgres"))
			server.Do(t, "postgres", "CREATE TABLE customer AS SELECT 1 AS id; CREATE TABLE invoice (customer_id int, day date)")
			s := newShell(t)
			s.env = append(s.env, "FENCED_POSTGRES="+server.DirectURL("postgres"))
			s.write("bill.sql", manualBlock(t, "fencedstore.once"))
			s.write("bill", "exec "+psql+"-q -v ON_ERROR_STOP=1 -f bill.sql")
			s.want(`pg_dump -Fc -f backup "$FENCED_POSTGRES"`, 0, "")
			s.want(nightly, 0, "^$")
			s.want(`pg_restore --clean --if-exists -d "$FENCED_POSTGRES" `+flags+" backup", 0, "")
			if flags != "" {
				s.want(nightly, 0, "skipped") // the --once key survived the restore
			}

			s.want("OWNER_URL=$FENCED_POSTGRES; "+withYes(runbookBlock(t, "fenced raise")), 0, "Marks raised")
			recipe := runbookBlock(t, `"$FENCED_POSTGRES" --once restored`)
			s.want("unset FENCED_POSTGRES; "+recipe, 125, "--postgres is empty")
			s.want(recipe, 0, "")
			s.want(recipe, 0, "skipped")
			s.want(nightly, 0, "skipped") // cron resumes the same night
			s.want(psql+"-Atc 'TABLE invoice'", 0, `^1\|2026-03-09\n$`)
		})
	}
}

func TestCheckWarnsOfAWildcardAmongTheStandbysAndSucceeds(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	server := testenv.NewPrimary(t)
	testdb.Migrate(t, server.DirectURL("postgres"))
	s := newShell(t)
	s.env = append(s.env, "FENCED_POSTGRES="+server.DirectURL("postgres"))
	for names, warns := range map[string]bool{"*": true, `"*"`: true, "ANY 2 (*)": true, "FIRST 1 (a,*)": true, "a, b": false, `"a*"`: false, "": false} {
		server.Do(t, "", "ALTER SYSTEM SET synchronous_standby_names = '"+names+"'")
		server.Do(t, "", "SELECT pg_reload_conf()")
		testenv.Eventually(t, within, "the setting applies", func() bool { return server.Do(t, "", "SHOW synchronous_standby_names")[0][0] == names })
		if warns {
			s.want("fenced check", 0, `warning +standbys \(Postgres\): [^\n]*pg_receivewal[^\n]*\n +remedy: [^\n]*application_name`)
		} else {
			s.want("fenced check | grep standbys", 1, "^$")
		}
	}
}
