package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

const (
	billDecember = `fenced run job --quiet --once december -- ` + psql + `-qAt -v ON_ERROR_STOP=1 -f bill.sql`
	onNewServer  = `export FENCED_POSTGRES=$NEW; `
)

// move is a fixture for moving a database from the server old to the server next.
type move struct {
	*shell
	old, next *testenv.Postgres
	nextDB    string
}

func newMove(t *testing.T) *move {
	t.Helper()
	m := &move{shell: newShell(t), old: testenv.NewPrimary(t), next: testenv.NewPrimary(t), nextDB: "moved"}
	m.db = testdb.New(t, m.old)
	m.next.Do(t, "", "create database "+m.nextDB)
	m.env = append(m.env, "FENCED_POSTGRES="+m.old.DirectURL(m.db), "OLD="+m.old.DirectURL(m.db), "NEW="+m.next.DirectURL(m.nextDB))
	m.old.Do(t, m.db, `create table bill (month text); create table trial (v int);
		select fencedstore.protect('bill', 'job'), fencedstore.protect('trial', 'trial', p_warn => true); insert into trial values (1)`)
	m.write("bill.sql", "insert into bill select 'december' where fencedstore.once('december')")
	m.want(billDecember+" && fenced run job -- sh -c 'echo $FENCED_FENCE >stale' && fenced run job -- true", 0, "^$")
	return m
}

func (m *move) awaitCopy() {
	m.t.Helper()
	pending := postgresManual(m.t, "`(SELECT [^`]*pg_subscription_rel[^`]*)`")
	testenv.Eventually(m.t, within, "all tables are copied", func() bool {
		return len(m.next.Do(m.t, m.nextDB, pending)) == 0
	})
}

// wantNothingLost checks that stored fences, finished jobs and table protection have all reached
// the new database.
func (m *move) wantNothingLost() {
	m.t.Helper()
	m.redis.Do(m.t, "FLUSHALL") // only the database may remember the finished job
	m.want(onNewServer+psql+`-c "select fencedstore.enter('$(cat stale)')"`, 1, "stale")
	m.want(onNewServer+billDecember+" && fenced run job -- "+psql+"-qAt -f bill.sql -c 'select count(*) from bill'", 0, "(^|\n)1\n$")
	m.want(onNewServer+psql+"-c 'delete from bill'", 1, "is refused")
	m.want(onNewServer+psql+"-c 'delete from trial' && fenced migrate up", 0, "DELETE 1.*up to date")
	// This insert fails if the table's ID sequence was not moved. So would the next migration.
	m.next.Do(m.t, m.nextDB, "insert into fencedstore.goose_version (version_id, is_applied) values (99, true)")
}

// postgresManual returns the first group of pattern's only match in the pages on moving a database.
func postgresManual(t *testing.T, pattern string) string {
	t.Helper()
	manual := manualText(t, "postgres-operations.md", "(?s).*") + manualText(t, "internals/rare-postgres.md", "(?s).*")
	found := regexp.MustCompile(pattern).FindAllStringSubmatch(manual, -1)
	if len(found) != 1 {
		t.Fatalf("the manual has %d matches of %s, want one", len(found), pattern)
	}
	return found[0][1]
}

// wantQuietSuccess runs commands, and checks both the exit code and the output, because psql can
// print an error and still exit with 0.
func (m *move) wantQuietSuccess(commands string) {
	m.t.Helper()
	out, err := m.command("set -e; " + commands).CombinedOutput()
	if err != nil || strings.Contains(strings.ToLower(string(out)), "error") {
		m.t.Fatalf("%s: got %v, want success and no error in the output:\n%s", commands, err, out)
	}
}

func TestManualMovesADatabaseByLogicalReplication(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	m := newMove(t)
	m.wantQuietSuccess(postgresManual(t, "```sh\n([^`]*CREATE SUBSCRIPTION[^`]*)```"))
	m.awaitCopy()
	m.wantQuietSuccess(postgresManual(t, "```sh\n([^`]*DROP SUBSCRIPTION[^`]*)```"))
	m.wantNothingLost()
}

func TestHelpOfRaiseMovesSomeTablesWithTheirKeys(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	m := newMove(t)
	advice := regexp.MustCompile(`If you publish only some tables, add ([\w.]+),`).FindStringSubmatch(raiseHelp)
	if advice == nil {
		t.Fatalf("the help names no table that a publication needs: %s", raiseHelp)
	}
	m.wantQuietSuccess(`fenced migrate up --postgres "$NEW"
		pg_dump --schema-only --table=bill --table=trial "$OLD" | psql "$NEW"
		psql "$OLD" -c "create publication move for table bill, trial, ` + advice[1] + `"
		psql "$NEW" -c "create subscription move connection '$OLD' publication move"`)
	m.awaitCopy()
	m.wantQuietSuccess(`psql "$NEW" -c "drop subscription move"; fenced raise --yes --postgres "$NEW"`)
	m.wantNothingLost()
}

func TestManualRestoresDataIntoAMigratedDatabase(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	m := newMove(t)
	m.wantQuietSuccess(`fenced migrate up --postgres "$NEW"
		pg_dump --schema-only --table=bill --table=trial "$OLD" | psql "$NEW"
		psql "$NEW" -c "` + postgresManual(t, "`(TRUNCATE fencedstore[^`]*)`") + `"
		pg_dump --format=custom "$OLD" | pg_restore --data-only --disable-triggers --dbname="$NEW"`)
	m.wantNothingLost()
}

func TestManualStopsAMoveAtAFailedStepAndRepeatsIt(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	m := newMove(t)
	begin := plainShell + postgresManual(t, "```sh\n([^`]*CREATE SUBSCRIPTION[^`]*)```")
	m.old.Do(t, m.db, "create role reader; grant select on bill to reader")
	m.want(begin, 3, `role "reader" does not exist`)
	m.next.Do(t, "", "create role reader")
	m.want(begin, 0, "CREATE SUBSCRIPTION")
	m.awaitCopy()

	finish := plainShell + postgresManual(t, "```sh\n([^`]*DROP SUBSCRIPTION[^`]*)```")
	m.next.Do(t, m.nextDB, "alter sequence fencedstore.goose_version_id_seq rename to away")
	m.want(finish, 1, "does not exist")
	m.next.Do(t, m.nextDB, "alter sequence fencedstore.away rename to goose_version_id_seq")
	m.want(finish, 0, "DROP SUBSCRIPTION")
	m.wantNothingLost()
}

func TestManualEndsAMoveOnlyAfterTheLastChange(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	m := newMove(t)
	m.wantQuietSuccess(postgresManual(t, "```sh\n([^`]*CREATE SUBSCRIPTION[^`]*)```"))
	m.awaitCopy()
	m.start(`psql -X "$NEW" -c begin -c 'lock bill' -c "\! `+untilGo+`"`, "ready")
	m.want("fenced run job -- "+psql+`-c "insert into bill values ('january')"`, 0, "INSERT")

	finish := testenv.Start(t, m.command(postgresManual(t, "```sh\n([^`]*DROP SUBSCRIPTION[^`]*)```")))
	testenv.Eventually(t, within, "the commands wait, or have ended the subscription", func() bool {
		sleepers := m.old.Do(t, m.db, "select pid from pg_stat_activity where wait_event = 'PgSleep'")
		return len(sleepers) > 0 || strings.Contains(finish.Output(), "DROP SUBSCRIPTION")
	})
	m.write("go", "")
	m.wantExit(finish, 0, "DROP SUBSCRIPTION")
	m.want(onNewServer+psql+"-Atc 'select month from bill order by 1'", 0, "^december\njanuary\n$")
}
