package main

import (
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

// plainShell turns off pipefail, which the tests' shell sets but a user's shell does not.
const plainShell = "set +o pipefail\n"

// commentBlock returns the indented code block that matches pattern in a Go file's comments.
func commentBlock(t *testing.T, file, pattern string) string {
	t.Helper()
	block := manualText(t, "../"+file, `(//\t.*\n)*//\t.*`+pattern+`.*\n(//\t.*\n)*`)
	return strings.ReplaceAll(block, "//\t", "")
}

func TestPrintedJobsCommitAlthoughPsqlrcTurnsAutocommitOff(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for name, job := range map[string]string{
		"first sample":  manualBlock(t, "fenced run billing"),
		"crontab":       plainForm.jobs(t, "2001-02-03")[0],
		"nested ship":   nestedForm.jobs(t, "2001-02-03")[0],
		"nested remind": nestedForm.jobs(t, "2001-02-03")[1],
		"help":          newRun(&servers{}).Example,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShell(t).withPostgres()
			s.env = append(s.env, "PSQLRC="+s.dir+"/.psqlrc")
			s.write(".psqlrc", `\set AUTOCOMMIT off`)
			s.sql(manualBlock(t, "CREATE TABLE invoice"))
			for _, script := range []string{"bill.sql", "ship.sql", "remind.sql"} {
				s.write(script, "INSERT INTO invoice VALUES (1, '2001-02-03');")
			}
			s.want(job, 0, "")
			s.wantBilledDays("[[2001-02-03]]")
		})
	}
}

func TestPrintedCommandsFailIfTheirFirstStepFails(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ first, recipe string }{
		"help of grants":      {"fenced", newGrants(&servers{}).Example},
		"help of triggers":    {"fenced", newTriggers(&servers{}).Example},
		"protecting in MySQL": {"fenced", pageBlock(t, "../../docs/mysql.md", "fenced triggers")},
		"operating shards":    {"fenced", pageBlock(t, "../../docs/shards.md", "fenced forget")},
		"retiring a job":      {"redis-cli", manualBlock(t, "redis-cli")},
		"moving a database":   {"pg_dump", pageBlock(t, "../../docs/internals/rare-postgres.md", "CREATE SUBSCRIPTION")},
		"migrating by psql":   {"cat", commentBlock(t, "migrations/doc.go", "cat ")},
		"migrating by goose":  {"psql", commentBlock(t, "migrations/doc.go", "CREATE SCHEMA")},
		"migrating by mysql":  {"cat", commentBlock(t, "migrations/mysql/doc.go", "cat ")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &shell{t: t, dir: t.TempDir()}
			s.env = []string{"PATH=" + s.dir} // finds only the stubs below
			for _, program := range []string{"psql", "mysql", "goose", "xargs"} {
				s.write(program, "exit 0")
			}
			s.write(c.first, "[ -e failed ] && exit 0; : >failed; exit 1")
			s.want(plainShell+c.recipe, 1, "^$")
			s.want(plainShell+c.recipe, 0, "^$")
		})
	}
}

func TestMySQLManualFailsIfItCannotProtectItsFirstTable(t *testing.T) {
	t.Parallel()
	s := newShell(t).withMySQL(migrations.UpSQL()).withMySQLClient(testenv.SharedMySQL(t))
	s.mysql("ALTER TABLE invoice ADD account INT")
	s.want(plainShell+pageBlock(t, "../../docs/mysql.md", "fenced triggers"), 1, "ERROR")
}

func TestRetiringAJobFailsIfRedisRefusesToDelete(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.write("redis-cli", `PATH=${PATH#*:} exec redis-cli -u "redis://$FENCED_REDIS" "$@"`)
	s.want("fenced run orders/remind -- true", 0, "^$")
	s.redis.Do(t, "ACL", "SETUSER", "default", "-del")
	s.want(plainShell+manualBlock(t, "redis-cli"), 123, "NOPERM")
}

func TestShardsPageFailsIfItCannotCreateItsFirstDatabase(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	server := testenv.NewPostgres(t)
	server.Do(t, "postgres", "CREATE DATABASE directory")
	command := manualText(t, "../examples/shards/README.md", `psql .*CREATE DATABASE.*\n.*`)
	address := manualText(t, "../examples/shards/README.md", `postgres://\S+`)
	newShell(t).want(strings.Replace(command, address, "'"+server.DirectURL("postgres")+"'", 1), 1, "already exists")
}

func TestShardsPageHandsOutNoIDTwiceIfItsRangeIsSetAgain(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.sql("CREATE TABLE payment (id bigserial)")
	for statement := range strings.Lines(pageBlock(t, "../../examples/shards/README.md", "setval")) {
		for range 2 {
			s.sql(statement)
			s.sql("INSERT INTO payment DEFAULT VALUES")
		}
	}
	got := s.sql("SELECT id / 1000000000000, count(DISTINCT id) FROM payment GROUP BY 1 ORDER BY 1")
	if got != "[[1 2] [2 2]]" {
		t.Errorf("got the ranges and counts %s, want two different IDs in each range", got)
	}
}

func TestBillingOfShardsGoesOnAfterAStuckTenant(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for name, c := range map[string]struct{ limit, blocker string }{
		"its lock is busy": {"--wait 70m", "fenced run billing/north -- sh -c 'echo ready; exec sleep 600'"},
		"its script hangs": {"--max-hold 1h", psql + `-c begin -c "insert into invoice values ('north', '2001-02-03')" -c '\! echo ready; sleep 600'`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShell(t).withPostgres()
			example := func(file string) string { return manualText(t, "../examples/shards/"+file, "(?s).*") }
			s.sql(example("directory.sql") + example("shard.sql"))
			s.sql(`INSERT INTO directory VALUES ('north', 'A'), ('south', 'A'); INSERT INTO placement VALUES ('north'), ('south');
				SELECT fencedstore.unprotect('invoice')`)
			s.write("shards", "echo A 0")
			s.write("bill.sql", example("bill.sql"))
			// Shorten the timeout only for the stuck tenant, north. The other tenant must not time
			// out on a slow machine.
			flag, _, _ := strings.Cut(c.limit, " ")
			s.write("bill.sh", strings.Replace(example("bill.sh"), c.limit, flag+` $([ "$1" = north ] && echo 1s || echo 1h)`, 1))
			s.start(c.blocker, "ready")
			s.want("DIRECTORY=$FENCED_POSTGRES SHARD_A=$FENCED_POSTGRES sh bill.sh 2001-02-03", 1, "")
			if got := s.sql("SELECT tenant FROM invoice"); got != "[[south]]" {
				t.Errorf("got invoices for %s, want one for south", got)
			}
		})
	}
}
