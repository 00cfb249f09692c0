package main

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestPsqlIsFenced(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	const insert = `-c "insert into t values ('v')"`
	s.sql(`create table u (); select fencedstore.protect('u', E'ü \\\\\n\t-c x=''')`)
	s.want(`PGOPTIONS='-c work_mem=7MB' fenced run job -- fenced run $'ü \\\n\t-c x=\'' -- `+psql+insert+" -c 'truncate u' -c 'show work_mem'", 0, "INSERT 0 1\nTRUNCATE.*7MB")
	s.want("fenced run other -- "+psql+insert, 1, "ERROR")
	s.want("fenced run job --no-pgoptions -- "+psql+insert, 1, "ERROR")
	// raise() makes the job's fence stale. fenced must report that, although psql exits with 0.
	s.want("fenced run job -- "+psql+"-c 'select fencedstore.raise()' "+insert+" -c 'select'", 76, "ERROR.*\nfenced: .*is stale")
	if got := s.sql("table t"); got != "[[v]]" {
		t.Errorf("got the rows %s, want [[v]]", got)
	}
}

const openTransaction = psql + `-c begin -c "insert into t values ('first')" -c '\! echo ready; until [ -e go ]; do sleep .05; done' -c commit`

func TestSuccessorEvictsAStoppedPsql(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	first := s.start("fenced run job --ttl 2s -- "+openTransaction, "ready")
	first.Pause(t)
	s.want("touch go; fenced run job -- "+psql+`-c "insert into t values ('second')"`, 0, "evicted")
	first.Resume(t)
	s.wantExit(first, 76, "lost")
	if got := s.sql("table t"); got != "[[second]]" {
		t.Errorf("got the rows %s, want [[second]]", got)
	}
}

// The first run stalls between its read and its write, and a second run does the billing. The first
// run's write must then fail.
func TestScriptOfAPausedRunCannotBillTwice(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	s.write("bill.sql", `SELECT NOT EXISTS (SELECT FROM t) AS due \gset
\! echo ready; until [ -e $WHO.go ]; do sleep .05; done
\if :due
INSERT INTO t SELECT generate_series(1, 12);
\endif`)
	first := s.start("env WHO=first fenced run job --ttl 2s -- "+psql+"-f bill.sql", "ready")
	// Stop both fenced and its supervisor process, so that neither kills the job.
	holder := fmt.Sprintf("%d $(pgrep -P %[1]d)", first.Pid())
	s.want("kill -STOP "+holder+"; touch second.go; WHO=second fenced run job -- "+psql+"-f bill.sql", 0, "INSERT 0 12")
	s.write("first.go", "")
	s.await(first, "is stale")
	s.want("kill -CONT "+holder, 0, "")
	s.wantExit(first, 76, "lost")
	if got := s.sql("select count(*) from t"); got != "[[12]]" {
		t.Errorf("got %s rows, want 12", got)
	}
}

func TestIdleLimitIsTheDatabases(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	const show = "fenced run job -- " + psql + "-Atc 'show idle_in_transaction_session_timeout'"
	s.want(show, 0, "^0\n$")
	s.sql("alter database " + s.db + " set idle_in_transaction_session_timeout = '1h'")
	s.want(show, 0, "^1h\n$")
	s.want("PGOPTIONS='-c idle_in_transaction_session_timeout=30s' "+show, 0, "^30s\n$")
}

func TestPoolerIsNamed(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for problem, settings := range map[string][]string{"refuses": nil, "drops": {"ignore_startup_parameters = options"}} {
		t.Run(problem, func(t *testing.T) {
			t.Parallel()
			s := newShell(t).withPostgres()
			direct := testenv.SharedPostgres(t).DirectURL(s.db)
			s.env = append(s.env, "FENCED_POSTGRES="+testenv.NewPgBouncer(t, direct, settings...).URL(t, direct))
			remedy := "a pooler " + problem + " PGOPTIONS.*--no-pgoptions"
			s.want("fenced check", 0, remedy)
			s.want(`echo "insert into t values (1)" >bill.sql; fenced run job -q --pg-env -- psql -X -v ON_ERROR_STOP=1 -f bill.sql || exit 9`, 9, remedy)
			s.want("fenced run job -q -- true", 0, "^$")
			s.want("fenced run job --no-pgoptions --pg-env -- psql -X -v ON_ERROR_STOP=1 -f bill.sql", 3, "HINT: +Call fencedstore.enter")
			s.write("bill.sql", strings.Replace(manualBlock(t, "UPDATE stock"), "UPDATE stock SET count = 0", "INSERT INTO t VALUES ('v')", 1))
			s.want("fenced run job --no-pgoptions --pg-env -- psql -X -v ON_ERROR_STOP=1 -f bill.sql", 0, "INSERT 0 1\nCOMMIT\n$")
			s.want("fenced run job --no-pgoptions -- fenced run job/a --no-pgoptions --pg-env -- psql -X -v ON_ERROR_STOP=1 -f bill.sql", 0, "INSERT 0 1\nCOMMIT\n$")
		})
	}
}

func TestPgEnvLeadsToTheSameDatabase(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	u, err := url.Parse(testenv.SharedPostgres(t).DirectURL(s.db))
	must(t, err)
	u.RawQuery += "&search_path=a,%20public&pool_max_conns=2&options=-c%20work_mem%3D7MB"
	const query = `-XAt -c "insert into t values (1)" -c "select current_database(), current_setting('search_path'), current_setting('work_mem')"`
	s.want(fmt.Sprintf("PGDATABASE=other PGHOSTADDR=unused fenced run job --postgres '%s' --pg-env -- psql %s", u, query), 0, "^INSERT 0 1\n"+s.db+`\|a, public\|7MB\n$`)
	s.want("PGDATABASE=other fenced run job -- sh -c 'echo $PGDATABASE$PGHOST$PGPASSWORD'", 0, "^other\n$")
}
