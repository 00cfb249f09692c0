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

// lastRunSteps show the records ended, failed and started, with the fields that r knows. They run as mixedSteps do.
func lastRunSteps(r release) []shellStep {
	var host, inPostgres string
	if r.number >= 4 {
		host = `,"host":"[^"]+"`
		inPostgres = `,"in_postgres":true`
	}
	return []shellStep{
		{
			`$OTHER run 'a/b c' --label me --once k -- sh -c 'exit 7'; fenced status 'a/b c' --json`, 0,
			`.*"last_run":\{"fence":\d+,"label":"me","once":"k","started_at":"2[^"]+","ended_at":"2[^"]+","exit_code":7` + host + inPostgres + `\}.*`,
		},
		{`$OTHER run early -- ./missing; fenced status early --json`, 0, `.*"last_run":\{"label":.*"exit_code":127,"error":"[^"].*`},
		{
			`(export RUNNER=$BASHPID; exec $OTHER run killed --label me -- sh -c 'echo $FENCED_FENCE_ID >id; kill -KILL $RUNNER')
		fenced release killed --fence $(cat id) --now --yes >/dev/null; fenced status killed --json`, 0,
			`.*"last_run":\{"fence":\d+,"label":"me","started_at":"2[^"]+"` + host + `\}.*`,
		},
	}
}

// mixedSteps have what the command offers since 0.3.0. They run twice: either of fenced and $OTHER
// is the command of a release, and the other is $TODAY.
var mixedSteps = []shellStep{
	// The records once and stop.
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

// mixedStepsSince4 have what 0.4.0 has added. They run as mixedSteps do.
var mixedStepsSince4 = []shellStep{
	// The second run replaces the copies started and ended, so only tried/ has the failure.
	{`$OTHER run daily --label me --once 'k/1 %' -- sh -c 'exit 3'`, 3, ``},
	{`$OTHER run daily --label me --once k2 -- true`, 0, ``},
	{
		`fenced runs daily --json`, 0,
		`\{"name":"daily",.*"last_success":\{[^}]*"once":"k2",[^}]*"host":"[^"]+","done":true,"in_postgres":true[^}]*\},.*` +
			`"failures":\[\{[^}]*"once":"k/1 %",[^}]*"exit_code":3,"host":"[^"]+","in_postgres":true[^}]*\}\].*`,
	},
	{`fenced runs daily --max-age 1h >/dev/null`, 1, ``},

	// A host without Postgres skips a key that is done, and refuses a key that only Postgres can judge.
	{`FENCED_POSTGRES= fenced run daily --once k2 -- echo again`, 0, ``},
	{`FENCED_POSTGRES= fenced run daily --once 'k/1 %' -- echo again`, 125, ``},
	{`fenced run daily --once 'k/1 %' -- echo again && $OTHER runs daily --max-age 1h >/dev/null`, 0, `again`},

	// Runs without --once have the empty key. The last run replaces their copies.
	{`$OTHER run keyless -- true; $OTHER run keyless -- sh -c 'exit 4'; $OTHER run keyless --once k -- sh -c 'exit 5'`, 5, ``},
	{`fenced runs keyless --json`, 0, `.*"last_success":\{[^}]*"done":true[^}]*\},.*"failures":\[\{[^}]*"exit_code":4,[^}]*\},\{[^}]*"exit_code":5,.*`},

	// A job records its own success under FENCED_ONCE_KEY, and then fails.
	{`fenced run 'a/b c' --once 'k/3 %' -- printenv FENCED_ONCE_KEY`, 0, `run/a%2Fb%20c/once/k%2F3%20%25`},
	{`$OTHER run 'a/b c' --once 'k/4 %' -- bash -c 'sql "select fencedstore.once(\$\$$FENCED_ONCE_KEY\$\$)"; exit 3'`, 3, `t`},
	{`fenced run 'a/b c' --once 'k/4 %' -- echo again`, 0, ``},

	{`export RUNNER=$$; exec fenced run asked --once k -- sh -c 'trap "exit 0" TERM; kill -TERM $RUNNER; while :; do sleep 0.1; done'`, 143, ``},
	{`for kind in service operator owner; do sql "$(fenced grants "$(sql 'select current_user')" --for $kind)" || exit; done`, 0, ``},
	{`fenced grants app`, 0, `.*GRANT USAGE ON SCHEMA fencedstore TO "?app"?;.*GRANT EXECUTE .*fencedstore\.claim\b.*`},
	{`fenced grants app --for nobody`, 1, ``},
}

// mixedStepsSince5 have what 0.5.0 has added. They run as mixedSteps do.
var mixedStepsSince5 = []shellStep{
	// JSON cannot tell these keys apart, so only the name of the record has them.
	{`export FENCED_POSTGRES=; $OTHER run bytes --once $'\xff' -- echo first; fenced run bytes --once $'\xff' -- echo second`, 0, `first`},
	{`FENCED_POSTGRES= fenced run bytes --once $'\xfe' -- echo other`, 0, `other`},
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

// triggerSteps have the protected tables of 0.5.0. They run after mysqlSteps, and mysql is the server's client.
var triggerSteps = []shellStep{
	{`mysql -e 'CREATE TABLE orders (id int); CREATE TABLE stock (n int)'`, 0, ``},
	{`$OTHER triggers orders order/ --by id | mysql && $OTHER triggers stock inventory | mysql`, 0, ``},
	{`fenced check --json`, 0, `.*` + tableFinding("notice", "orders") + `.*` + tableFinding("notice", "stock") + `.*`},
	{`mysql -e 'INSERT INTO stock VALUES (1)' 2>&1`, 1, refusal},
	{`mysql -e "` + admit("inventory") + `INSERT INTO stock VALUES (1)"`, 0, ``},
	{`mysql -e "` + admit("order/7") + `INSERT INTO orders VALUES (7)"`, 0, ``},
	{`mysql -e "` + admit("order/7") + `INSERT INTO orders VALUES (8)" 2>&1`, 1, refusal},

	// The script stops before it drops its stand-ins. The next script replaces all six triggers.
	{`$OTHER triggers stock inventory | grep -v '^DROP .*_next' | mysql; fenced check --json`, 1, `.*` + tableFinding("critical", "stock") + `.*`},
	{`fenced triggers stock depot | mysql && $OTHER check --json`, 0, `.*` + tableFinding("notice", "stock") + `.*`},
	{`mysql -e "` + admit("inventory") + `DELETE FROM stock" 2>&1`, 1, refusal},
	{`mysql -e "` + admit("depot") + `DELETE FROM stock"`, 0, ``},

	{`fenced triggers orders --drop | mysql && $OTHER triggers stock --drop | mysql && mysql -e 'SHOW TRIGGERS'`, 0, ``},
	{`fenced triggers stock depot --for goose`, 0, `-- \+goose Up\n.*-- \+goose StatementBegin\nCREATE TRIGGER .*END;\n-- \+goose StatementEnd.*`},
	{`fenced triggers stock depot --for golang-migrate`, 0, `SET .*;\nCREATE TRIGGER .*END;\n.*`},
	{`fenced triggers stock depot --for nothing`, 1, ``},
	{`fenced triggers stock`, 1, ``},
}

// refusal matches the client's output for a write that a trigger refuses.
const refusal = `.*\(ZF004\).*`

// tableFinding matches the finding of fenced check for a protected table.
func tableFinding(severity, table string) string {
	return `\{"severity":"` + severity + `","name":"tables","server":"MySQL","text":"[^"]*\b` + table + `\b`
}

// admit returns the manual's statement that lets a script write to the tables of a resource.
func admit(resource string) string {
	return `DO GET_LOCK(CONCAT('fenced:', LEFT(SHA2(CONCAT(HEX(DATABASE()), ':', '` + resource + `'), 256), 32), ':', CONNECTION_ID()), 0); `
}

// nestedSteps pass FENCED_FENCES from $OTHER to fenced.
var nestedSteps = []shellStep{
	{`$OTHER run 'a b' -- fenced run c -- $OTHER run d -- printenv FENCED_FENCES`, 0, `\d+:[^: ]+:a%20b \d+:[^: ]+:c \d+:[^: ]+:d`},

	// An inner run that missed the outer fence would find the lock held, and exit with 75.
	{`$OTHER run 'a b' -- $OTHER run c -- fenced run 'a b' --no-wait -- echo ran`, 125, ``},

	// Only the inner run sets PGOPTIONS, and the table needs the outer fence.
	{`$OTHER run job --no-pgoptions -- fenced run inner -- bash -c 'sql "insert into t values (1) returning v"'`, 0, `1`},
}

// runNestedSteps runs the command of a release around today's, and the reverse.
func runNestedSteps(t *testing.T, old, today string) {
	t.Helper()
	s := newShell(t, testenv.SharedPostgres(t))
	nest := func(t *testing.T, outer, inner string) {
		t.Helper()
		s.env = append(s.env, "OTHER="+outer) // the last value counts
		s.runAll(t, inner, nestedSteps)
	}
	t.Run("the release around today", func(t *testing.T) { nest(t, old, today) })
	t.Run("today around the release", func(t *testing.T) { nest(t, today, old) })
}

func runMixedSteps(t *testing.T, r release, other, fenced, today string) {
	t.Helper()
	s := newShell(t, testenv.SharedPostgres(t))
	s.env = append(s.env, "OTHER="+other, "TODAY="+today)
	s.runAll(t, fenced, lastRunSteps(r))
	s.runAll(t, fenced, mixedSteps)
	if r.number >= 4 {
		s.runAll(t, fenced, mixedStepsSince4)
	}
	if r.number >= 5 {
		s.runAll(t, fenced, mixedStepsSince5)
	}

	ctx := t.Context()
	server := testenv.SharedMySQL(t)
	database := server.NewDatabase(t)
	dsn := server.DirectDSN(database)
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
	if r.number >= 5 {
		client := strings.Join(server.Client(t, "mysql"), " ")
		s.env = append(s.env, `BASH_FUNC_mysql%%=() { `+client+` "$@" `+database+`; }`)
		s.runAll(t, fenced, triggerSteps)
	}
}

// isInMixedSteps reports whether a step expects the JSON field name.
func isInMixedSteps(r release, name string) bool {
	all := slices.Concat(lastRunSteps(r), mixedSteps, mysqlSteps)
	return slices.ContainsFunc(all, func(s shellStep) bool { return strings.Contains(s.output, `"`+name+`":`) })
}
