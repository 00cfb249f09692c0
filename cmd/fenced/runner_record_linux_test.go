package main

import (
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

const untilGo = "sh -c 'echo ready; until [ -e go ]; do sleep .05; done; echo done'"

func (s *shell) awaitSQL(query, want string) {
	s.t.Helper()
	testenv.Eventually(s.t, within, query+" returns "+want, func() bool { return s.sql(query) == want })
}

const sessions = "select count(*) from pg_stat_activity where datname = current_database() and "

func TestNothingCommitsAfterTheRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for name, c := range map[string]struct {
		flags, target string
		code          int
	}{
		"TERM": {"", "$FENCED", 143}, "max-hold": {"--max-hold 5s", "", 124}, "killed client": {"--legacy-key old:job", "$(cat pid)", 143},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShell(t).withPostgres()
			s.write("job", "echo $$ >pid; echo $FENCED_FENCE >fence; echo ready; exec "+psql+`-c "insert into t select pg_sleep(600)"`)
			p := s.start("fenced run job --once day "+c.flags+" -- sh job", "ready")
			if c.target != "" {
				s.awaitSQL(sessions+"wait_event = 'PgSleep'", "[[1]]")
				s.want(fmt.Sprintf("FENCED=%d; kill %s", p.Pid(), c.target), 0, "")
			}
			s.wantExit(p, c.code, "")
			wantNo(t, p, "by force")
			if got := s.sql(sessions + "wait_event = 'PgSleep'"); got != "[[0]]" {
				t.Errorf("statements that may still commit: %s", got)
			}
			s.want(psql+`-c "select fencedstore.enter('$(cat fence)')"`, 1, "is stale")
			s.want("fenced status job", 0, fmt.Sprintf("state +free.*exit +%d\n(error[^\n]*\n)?$", c.code))
			s.want("fenced run job -n --once day "+c.flags+" -- echo again", 0, "^again\n$")
		})
	}
}

func TestHostsWithAndWithoutPostgresAgree(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	const with, without = "fenced run job -q --once ", "FENCED_POSTGRES= fenced run job -q --once "
	s.want(with+"a -- echo 1; "+without+"b -- echo 2; "+without+"a -- echo 3; "+with+"b -- echo 4", 0, "^1\n2\n$")
	s.want(with+"c -- false; "+without+"c -- echo ran", 125, "^fenced: [^\n]*set FENCED_POSTGRES here too\n$")
	s.want(without+"c -- echo ran", 125, "FENCED_POSTGRES")
	s.want(with+"c -- echo 1; "+without+"c -- echo 2", 0, "^1\n$")

	holder := s.start(with+"d -- "+untilGo, "ready")
	waiter := s.start("env FENCED_POSTGRES= fenced run job --once d -- echo ran", "waiting")
	s.write("go", "")
	s.wantExit(holder, 0, "")
	s.wantExit(waiter, 0, "skipped[^\n]*\n$")

	s.sql("select fencedstore.forget_once(now(), 100)")
	s.want(with+"a -- sh -c 'echo again; exit 3'; fenced status job", 0, "^again\n.*exit +3\n$")
}

func TestScriptOfTheManualBillsOnce(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	s.sql("create table customer as select 1 id; create table invoice (id int, day date); select fencedstore.protect('invoice', 'a b')")
	s.write("bill.sql", manualBlock(t, "fencedstore.once(")+`\! echo committed; sleep 600`)
	const run = "fenced run 'a b' --ttl 3s --once 2001-02-03 --pg-env -- psql -X -v ON_ERROR_STOP=1 -f bill.sql"
	p := s.start(run, "committed")
	must(t, syscall.Kill(p.Pid(), syscall.SIGKILL))
	s.want(run, 0, "^fenced: skipped")
	s.want("FENCED_POSTGRES= "+run[:strings.Index(run, "--pg-env")]+"-- echo ran", 0, "^fenced: skipped")
	s.want("fenced run 'a b' -q --once other -- false; fenced runs", 0, "a b +succeeded +2001-02-03 .*unknown\n")
	if got := s.sql("select day::text from invoice"); got != "[[2001-02-03]]" {
		t.Errorf("got the bills %s, want one for the key's day", got)
	}
}

// manualScriptWith returns the manual's bill.sql with its INSERT replaced by work.
func manualScriptWith(t *testing.T, work string) string {
	t.Helper()
	return regexp.MustCompile("INSERT INTO invoice.*").ReplaceAllLiteralString(manualBlock(t, "fencedstore.once("), work)
}

// withRole makes all clients use a role that may call only the given space-separated functions.
func (s *shell) withRole(functions string) {
	role := s.db + "_job"
	s.sql("create role " + role + "; grant usage on schema fencedstore to " + role)
	s.t.Cleanup(func() { s.sql("drop owned by " + role + "; drop role " + role) })
	for function := range strings.FieldsSeq(functions) {
		s.sql("grant execute on function fencedstore." + function + " to " + role)
	}
	s.env = append(s.env, "PGOPTIONS=-c role="+role)
}

func TestScriptOfTheManualDoesNotBlockItsRetry(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	s.env = append(s.env, "FENCED_POSTGRES="+s.newRole(s.db+"_job"))
	s.write("bill.sql", manualScriptWith(t, "\\echo ready\nSELECT pg_sleep(600);"))
	p := s.start("fenced run job --once day -- "+psql+"-f bill.sql", "ready")
	s.awaitSQL(sessions+"wait_event = 'PgSleep'", "[[1]]")
	must(t, syscall.Kill(p.Pid(), syscall.SIGTERM))
	s.wantExit(p, 143, "")
	s.want("PGOPTIONS+=' -c lock_timeout=1s' fenced run job --once day -- echo again", 0, "^again\n$")
}

func TestKeyInAnOpenTransactionHasARemedy(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.start(psql+`-c begin -c "select fencedstore.once('run/job/once/day')" -c '\! echo ready; sleep 600'`, "ready")
	s.want("PGOPTIONS='-c lock_timeout=100ms' fenced run job --once day -- echo ran", 125, "^fenced: --once: [^:]*pg_terminate_backend[^:]*fencedstore.enter")
}

func TestFailedClaimKeepsTheStatusOfTheJob(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	const warning = "may accept the job's writes"
	for name, c := range map[string]struct {
		fault func(s *shell, postgres *testenv.Proxy, p *testenv.Process)
		code  int
	}{
		"Postgres is down": {func(_ *shell, postgres *testenv.Proxy, _ *testenv.Process) { postgres.Refuse() }, 3},
		"TERM while Postgres is down": {func(s *shell, postgres *testenv.Proxy, p *testenv.Process) {
			postgres.Refuse()
			must(s.t, syscall.Kill(p.Pid(), syscall.SIGTERM))
			s.await(p, warning)
		}, 143},
		"the claim is an error": {func(s *shell, _ *testenv.Proxy, _ *testenv.Process) {
			s.sql("alter table fencedstore.fence add check (false) not valid")
		}, 3},
		"Redis's reply is lost": {func(s *shell, _ *testenv.Proxy, p *testenv.Process) {
			s.want("fenced run other -- false", 1, "") // makes Redis cache the Lua scripts
			s.redis.Proxy.CutRepliesAt("{job}")
			s.write("go", "")
			s.await(p, warning)
			s.redis.Proxy.Heal()
		}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, server := newShell(t).withPostgres(), testenv.SharedPostgres(t)
			proxy, err := testenv.NewProxy(server.DirectAddr())
			must(t, err)
			t.Cleanup(func() { _ = proxy.Close() })
			address := strings.Replace(server.DirectURL(s.db), server.DirectAddr(), proxy.Addr(), 1)
			s.write("job", untilGo+"; exit 3")
			p := s.start("fenced run job --once day --ttl 1h --redis "+s.redis.Addr()+" --postgres '"+address+"' -- sh job", "ready")
			c.fault(s, proxy, p)
			s.write("go", "")
			s.wantExit(p, c.code, warning)
			wantNo(t, p, "by force")
			s.want("fenced status job", 0, fmt.Sprintf("exit +%d\n$", c.code))
		})
	}
}

func TestNestedRunDoesNotInheritTheKey(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want("fenced run outer --once day -- fenced run inner -- printenv FENCED_ONCE_KEY", 1, "^$")
}

func TestDeletedRecordAllowsARerun(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want("fenced run job --once day -- true", 0, "^$")
	s.redis.Do(t, "DEL", "fenced:run/job/once/day")
	s.want("fenced run job --once day -- echo again", 0, "^again\n$")
}

func TestSuccessInPostgresWaitsForRedisBeyondTheLease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	p := s.start("fenced run job --once day --ttl 4s --kill-after 1ms --redis "+s.redis.Addr()+" -- "+untilGo, "ready")
	s.redis.Proxy.Refuse()
	s.write("go", "")
	s.await(p, "done")
	s.want("sleep 8", 0, "") // outlasts the TTL plus one attempt to record the success
	s.redis.Proxy.Heal()
	s.wantExit(p, 0, "")
	s.want("fenced runs --max-age 1h", 0, "succeeded[^\n]* 0\n$")
}

func TestWaitersKeepNoConnection(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	s.write("bill.sql", manualScriptWith(t, `\! `+untilGo))
	holder := s.start("fenced run job --once day -- "+psql+"-f bill.sql", "ready")
	const wait = "env PGAPPNAME=waiter fenced run job "
	skipper, runner := s.start(wait+"--once day -- echo ran", "waiting"), s.start(wait+"-- echo ran", "waiting")
	s.awaitSQL(sessions+"application_name = 'waiter'", "[[0]]")
	s.want("fenced run job -n --once day -- echo ran", 75, "is held")
	s.write("go", "")
	s.wantExit(holder, 0, "COMMIT\n$")
	s.wantExit(skipper, 0, "skipped[^\n]*\n$")
	s.wantExit(runner, 0, "ran\n$")
}

func TestBrokenHostDoesNotHideASuccess(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	s := newShell(t).withPostgres()
	s.want("fenced run job --once day -- true; fenced run job --once day --postgres 127.0.0.1:1 -- true", 125, "cannot use Postgres")
	s.want("fenced status job", 0, `key "day".*exit +0\n$`)
	s.want("fenced runs --max-age 1h", 0, "succeeded[^\n]*\n$")
}

func TestCommandLineIsNeverStored(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want("fenced run a -- API_TOKEN=sesame ./job", 127, `API_TOKEN=\*\*\*.*before fenced`)
	s.want("fenced run b -- 'curl -u sesame' 2>/dev/null", 127, "")
	s.want("printf '\\0' >sesame; chmod +x sesame; fenced run c -- ./sesame 2>/dev/null", 126, "")
	stored := fmt.Sprint(s.redis.Do(t, "EVAL", "return redis.call('MGET', unpack(redis.call('KEYS', 'fenced:run/*')))", "0"))
	if strings.Contains(stored, "sesame") || !strings.Contains(stored, `"exit_code":126`) {
		t.Errorf(`got the records %s, want exit code 126 and no "sesame"`, stored)
	}
}

func TestEndIsRecordedAfterAnOutage(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t)
	p := s.start("fenced run job --ttl 1h --redis "+s.redis.Addr()+" -- "+untilGo, "ready")
	s.redis.Proxy.Refuse()
	s.write("go", "")
	s.await(p, "done")
	s.want("sleep 7", 0, "") // outlasts the first attempts to record the run and release the lock
	s.redis.Proxy.Heal()
	s.wantExit(p, 0, "^ready\ndone\n$")
	s.want("fenced status job", 0, "state +free.*exit +0\n$")
}

func TestOutageAfterTheJobKeepsItsStatus(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t)
	p := s.start("fenced run job --ttl 6s --kill-after 1ms --redis "+s.redis.Addr()+" -- "+untilGo, "ready")
	s.redis.Proxy.Refuse()
	s.write("go", "")
	s.wantExit(p, 0, "not recorded")
}

func TestFailedJobWhoseLockIsGoneIsShutOut(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.write("job", "echo $FENCED_FENCE_ID > id; "+untilGo+"; exit 3")
	job := s.start("fenced run job -- sh job", "ready")
	s.redis.Do(t, "FLUSHALL")
	s.write("go", "")
	s.wantExit(job, 76, "^ready\ndone\nfenced: [^\n]*lost[^\n]*\n$")
	s.want("test $(fenced status job --json | jq .mark.id) -gt $(cat id)", 0, "^$")
}

func TestTickAfterTheCommitKeepsTheExitOfALaterStep(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	s := newShell(t).withPostgres()
	s.write("bill.sql", manualScriptWith(t, ""))
	s.write("job", psql+"-q -f bill.sql; "+untilGo+"; exit 3")
	const run = "fenced run job -q --once day -- "
	s.want(run+"false", 1, "^$")
	p := s.start(run+"sh job", "ready")
	s.want(run+"echo again; fenced status job | grep killed", 1, "^$")
	s.write("go", "")
	s.wantExit(p, 3, "done\n$")
	s.want("fenced status job", 0, "done +yes.*exit +3\n$")
	s.want("FENCED_POSTGRES= "+run+"echo again; fenced run job --once next -- ./missing; fenced run job --once next -- false; fenced runs", 0, "^fenced[^\n]*\nNAME.*succeeded +day [^\n]* 3\n")
}
