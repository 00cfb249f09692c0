package main

import (
	"regexp"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

const idleFindings = `fenced check --json | jq -j '.findings[] | select(.name == "idle") | .severity'`

func TestCheckWarnsWhereNothingLimitsAnIdleTransaction(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.want(idleFindings, 0, "^warning$")
	for limit, want := range map[string]string{"1500ms": "", "1min": "", "479min": "", "8h": "warning", "1d": "warning"} {
		s.want("export PGOPTIONS='-c idle_in_transaction_session_timeout="+limit+"'; "+idleFindings, 0, "^"+want+"$")
	}

	s = newShell(t).withMySQL(migrations.UpSQL())
	settings := map[string]string{"wait_timeout=28800": "warning", "wait_timeout=99999": "warning", "wait_timeout=600": ""}
	if testenv.SharedMySQL(t).IsMariaDB(t) {
		settings["idle_transaction_timeout=60"] = ""
	}
	for setting, want := range settings {
		s.want(`export FENCED_MYSQL="${FENCED_MYSQL%%\?*}?`+setting+`"; `+idleFindings, 0, "^"+want+"$")
	}
}

func TestCheckNamesTheIdleLimitOfRolesThatCannotEvict(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	s := newShell(t).withPostgres()
	owner, first := s.db+"_owner", s.newRole(s.db+"_first")
	s.newRole(s.db + "_second")
	s.newRole(owner)
	s.sql("alter function fencedstore.evict_older owner to " + owner)
	s.env = append(s.env, "FENCED_POSTGRES="+first)
	s.want("fenced check", 0, "idle transaction to 30s[^\n]*_second.*GRANT pg_signal_backend TO "+owner)
	s.want("fenced check | grep 'nothing limits'", 1, "^$")
	s.want("fenced check", 0, `warning +idle \(Postgres\): psql [^\n]*\n +remedy: [^\n]*run ALTER ROLE \w+_first SET idle_in_transaction_session_timeout[^\n]*for longer\n`)
	s.sql("alter role " + s.db + "_first set idle_in_transaction_session_timeout = '30s'")
	s.want(idleFindings, 0, "^$")
}

// "fenced check" recommends "fenced forget" for a large fence table. The test fakes the table's row
// estimate instead of filling it.
func TestCheckNamesForgetFromAMillionMarks(t *testing.T) {
	t.Parallel()
	const notice = `notice +marks \(\w+\): [^\n]*about 5\.0 million[^\n]*\n +remedy: [^\n]*fenced forget`
	s := newShell(t).withPostgres()
	s.sql("update pg_class set reltuples = 900000 where oid = 'fencedstore.fence'::regclass")
	s.want("fenced check | grep million", 1, "^$")
	s.sql("update pg_class set reltuples = 5000000 where oid = 'fencedstore.fence'::regclass")
	s.want("fenced check", 0, notice)

	newShell(t).withMySQL(migrations.UpSQL()).want("fenced check | grep million", 1, "^$")
	s = newShell(t).withMySQL(migrations.UpSQL()) // another database, because MySQL caches the estimate
	s.mysql("UPDATE mysql.innodb_table_stats SET n_rows = 5000000 WHERE database_name = DATABASE() AND table_name = 'fenced_marks'")
	s.mysql("FLUSH TABLE fenced_marks")
	s.mysql("RENAME TABLE fenced_marks TO moved, moved TO fenced_marks") // MariaDB reloads the statistics only now
	s.want("fenced check", 0, notice)
}

func TestCheckWarnsOfRemoteDataAndSucceeds(t *testing.T) {
	t.Parallel()
	const noWarning = "fenced check | grep -E 'citus|foreign'"
	s := newShell(t).withPostgres()
	s.env = append(s.env, "FENCED_POSTGRES="+s.newRole(s.db+"_app"))
	s.sql("create extension postgres_fdw; create server other foreign data wrapper postgres_fdw")
	s.want(noWarning, 1, "^$")

	s.sql("create foreign table remote (id int) server other")
	s.want("fenced check", 0, `warning +foreign \(Postgres\): [^\n]*foreign tables[^\n]*\n +remedy: [^\n]*FOR UPDATE`)
	s.sql("update pg_extension set extname = 'citus' where extname = 'postgres_fdw'") // the test servers have no Citus
	s.want("fenced check", 0, `warning +citus \(Postgres\)`)

	s.sql("revoke select on pg_extension, pg_foreign_table from public")
	s.want("fenced check", 0, "findings: ")
	s.want(noWarning, 1, "^$")
}

func TestCheckAndStatusNameTheSynchronousStandby(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	server := testenv.NewPrimary(t, "-c", "synchronous_standby_names=standby", "-c", "synchronous_commit=local")
	url := server.DirectURL("postgres")
	testdb.Migrate(t, url)
	s := newShell(t)
	s.env = append(s.env, "FENCED_POSTGRES="+url)
	s.want("fenced check", 0, `warning +commits \(Postgres\): [^\n]*no standby[^\n]*\n +remedy: [^\n]*synchronous_commit = on`)
	s.want(`fenced check --postgres "$FENCED_POSTGRES&synchronous_commit=on" | grep commits`, 1, "^$")

	// A claim waits for the standby even with synchronous_commit=local.
	s.start("sh -c 'echo ready; exec fenced run job -- true'", "ready")
	testenv.Eventually(t, within, "the claim waits", func() bool {
		return len(server.Do(t, "", "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")) > 0
	})
	s.want("fenced status job", 0, "SyncRep.*synchronous standby")
}

func TestCheckNamesAStandbyThatIsAbsent(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	primary := testenv.NewPrimary(t)
	owner := primary.DirectURL("postgres")
	testdb.Migrate(t, owner)
	primary.Do(t, "postgres", "CREATE ROLE app LOGIN")
	standby := testenv.NewStandby(t, primary)
	s := newShell(t)
	s.env = append(s.env, "FENCED_POSTGRES="+owner)
	s.want("fenced grants app | "+psql+"-q", 0, "^$")
	wantFinding := func(names string, isAbsent bool) {
		primary.Do(t, "", "ALTER SYSTEM SET synchronous_standby_names = '"+names+"'")
		primary.Do(t, "", "SELECT pg_reload_conf()")
		testenv.Eventually(t, within, "the setting applies", func() bool { return primary.Do(t, "", "SHOW synchronous_standby_names")[0][0] == names })
		want := "^$"
		if isAbsent {
			want = "^warning[^\n]*" + regexp.QuoteMeta(names)
		}
		for _, role := range []string{"postgres", "app"} {
			s.want(`fenced check --postgres "$FENCED_POSTGRES&user=`+role+`" | sed -n '/every claim waits/p'`, 0, want)
		}
	}
	for _, names := range []string{"", "standby", `"StandBy"`, "other, STANDBY", "*", "ANY 1 (other,standby)", "1(standby)"} {
		wantFinding(names, false)
	}
	for _, names := range []string{"other", "standby2", `"a, standby"`, "FIRST 2 (standby, other)", "any 2 (*, standby)"} {
		wantFinding(names, true)
	}
	standby.Kill(t)
	testenv.Eventually(t, within, "the standby is gone", func() bool { return len(primary.Do(t, "", "TABLE pg_stat_replication")) == 0 })
	wantFinding("standby", true)
}

func TestCheckSaysWhatItLeftOut(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	s.want("FENCED_POSTGRES= fenced check", 0, "skipped .Postgres.*FENCED_POSTGRES")
	s.want("FENCED_REDIS= fenced check", 0, "skipped .Redis.*FENCED_REDIS")
	s.want("fenced check | grep -c 'skipped\\|pooler'", 1, "^0\n$")
}

func TestCheckOfAFullServerNamesTheMemory(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.redis.Do(t, "CONFIG", "SET", "maxmemory", "1")
	s.want("fenced check", 1, "OOM[^\n]*\n +remedy: [^\n]*maxmemory")
}
