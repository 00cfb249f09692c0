package release_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/mysql/migrate"
)

// mixedSteps have what the command offers since 0.3.0. They run twice: either of fenced and $OTHER
// is the command of a release, and the other is $TODAY.
var mixedSteps = []shellStep{
	// The records ended, failed, started, once and stop.
	{
		`$OTHER run 'a/b c' --label me --once k -- sh -c 'exit 7'; fenced status 'a/b c' --json`, 0,
		`.*"last_run":\{"fence":\d+,"label":"me","once":"k","started_at":"2[^"]+","ended_at":"2[^"]+","exit_code":7\}.*`,
	},
	{`$OTHER run early -- ./missing; fenced status early --json`, 0, `.*"last_run":\{"label":.*"exit_code":127,"error":"[^"].*`},
	{
		`(export RUNNER=$BASHPID; exec $OTHER run killed --label me -- sh -c 'echo $FENCED_FENCE_ID >id; kill -KILL $RUNNER')
		fenced release killed --fence $(cat id) --now --yes >/dev/null; fenced status killed --json`, 0,
		`.*"last_run":\{"fence":\d+,"label":"me","started_at":"2[^"]+"\}.*`,
	},
	{`$OTHER run 'a/b c' --once 'k/1 %' -- echo first; fenced run 'a/b c' --once 'k/1 %' -- echo second`, 0, `first`},
	{`export FENCED_POSTGRES=; $OTHER run 'a/b c' --once 'k/2 %' -- echo first; fenced run 'a/b c' --once 'k/2 %' -- echo second`, 0, `first`},
	{`$OTHER run mixed --once k -- echo first; FENCED_POSTGRES= $TODAY run mixed --once k -- echo second`, 0, `first`},
	{`$TODAY run mixed --once l -- echo first; FENCED_POSTGRES= fenced run mixed --once l -- echo second`, 0, `first`},
	{`export FENCED_POSTGRES=; $OTHER run mixed --once m -- false; fenced run mixed --once m -- echo second`, 0, `second`},
	{`$TODAY run mixed --once m -- echo third`, 0, ``},
	{`$OTHER run seen --once a -- true; $OTHER run seen --once a --postgres 127.0.0.1:1 -- true; $TODAY status seen --json`, 0, `.*"exit_code":0,.*`},
	{`$TODAY runs seen --max-age 1h`, 0, `NAME[^\n]*\nseen +succeeded +a [^\n]* 0`},
	{`$OTHER run seen --once b -- TOKEN=sesame; { $TODAY status seen; $TODAY runs seen --json; } | grep -c 'not found'`, 0, `2`},
	{`{ $TODAY status seen; $TODAY runs seen --json; } | grep sesame`, 1, ``},
	{`$OTHER run stopped --ttl 1h --kill-after 10m -- sh -c 'echo $FENCED_FENCE_ID; exec sleep 30' |
		{ read id; fenced release stopped --fence $id --yes; }; exit ${PIPESTATUS[0]}`, 76, `.*up to 10m.*`},

	{`fenced run job --max-hold 10ms -- sleep 60`, 124, ``},
	{`fenced run job --pg-env -- psql -XqAt -c 'insert into t values (1) returning v'`, 0, `1`},
	{`fenced run job --kill-leftovers -- sh -c 'sleep 60 && echo left &'`, 0, ``},
	{`fenced run failed --keep-for 1h --keep-failed -- false; fenced run failed --no-wait --quiet -- true 2>&1`, 75, ``},
	{
		`fenced rehearse --watch 1s --json && sql "select count(*) from fencedstore.fence where resource like 'rehearsal-%'"`, 0,
		`.*\{"time":"2[^"]+","name":"primary","outcome":"info","subject":"Postgres","text":".*"name":"claims","outcome":"passed".*\n0`,
	},
}

// mysqlSteps run on today's tables, while today's code has a guarded transaction on the resource held.
var mysqlSteps = []shellStep{
	{`fenced migrate up >/dev/null && fenced migrate status --json`, 0, `\{"version":1,"file":"00001_fences.sql","state":"applied"\}.*`},
	{`fenced migrate sql`, 0, `.*CREATE TABLE IF NOT EXISTS fenced_marks.*`},
	{`fenced check >/dev/null`, 0, ``},
	{`fenced rehearse`, 1, ``},
	{
		`fenced status held --json`, 0,
		`.*"mark":\{"id":7,"claimed_at":"2[^"]+","sessions":\[\{"pid":\d+,"state":"Sleep","since":"2[^"]+","user":"[^"]+","host":"[^"]+"\}\]\}.*`,
	},
	{`fenced evict held --yes >/dev/null && fenced run held -- true`, 0, ``},
	{`fenced forget --yes >/dev/null`, 0, ``},
	{`$OTHER raise --to 4000000000000000 --yes >/dev/null; fenced run held -- printenv FENCED_FENCE_ID`, 0, `4000000\d{9}`},
}

func runMixedSteps(t *testing.T, other, fenced, today string) {
	t.Helper()
	s := newShell(t, testenv.SharedPostgres(t))
	s.env = append(s.env, "OTHER="+other, "TODAY="+today)
	s.runAll(t, fenced, mixedSteps)

	ctx, dsn := t.Context(), testenv.MySQLDatabase(t)
	db, err := mysql.OpenSQL("mysql", dsn, &mysql.ConnectorOptions{IdleTimeout: time.Hour})
	check(t, err)
	defer func() { _ = db.Close() }()
	_, err = migrate.Up(ctx, db)
	check(t, err)
	store, err := mysql.NewSQL(db, nil)
	check(t, err)
	f := fencedstore.Fence{Resource: "held", ID: 7, Holder: fencedstore.NewHolder()}
	check(t, store.Claim(ctx, f))
	tx, err := db.BeginTx(fencedstore.NewContext(ctx, f), nil)
	check(t, err)
	defer func() { _ = tx.Rollback() }()
	s.env = append(s.env, "FENCED_POSTGRES=", "FENCED_MYSQL="+dsn)
	s.runAll(t, fenced, mysqlSteps)
}

// isInMixedSteps reports whether a step expects the JSON field name.
func isInMixedSteps(name string) bool {
	return slices.ContainsFunc(slices.Concat(mixedSteps, mysqlSteps), func(s shellStep) bool { return strings.Contains(s.output, `"`+name+`":`) })
}
