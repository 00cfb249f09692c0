package main

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestOnceSucceedsOnce(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"Redis", "Postgres"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			s := newShell(t)
			if store == "Postgres" {
				s.withPostgres()
			}
			s.write("job", "mkdir tried 2>/dev/null && { echo failed; exit 1; }; echo succeeded")
			s.want("for host in 1 2 3 4; do fenced run job -q --once day -- sh job & done; wait", 0, "^failed\nsucceeded\n$")
			s.want("fenced run job --once day -- false", 0, `^fenced: skipped: "job" has already succeeded with the key "day"\n$`)
			s.want("fenced run job --once next -- echo 1; fenced run job/once --once day -- echo 2; fenced run job --once once/day -- echo 3", 0, "^1\n2\n3\n$")
			s.want(`fenced run job --once hung --max-hold 1s -- sh -c 'trap "exit 0" TERM; sleep 600 & wait'`, 124, "with status 0")
			s.want("fenced run job --once hung -- echo again", 0, "^again\n$")

			s.start(holdJob, "ready")
			s.want("fenced run job -n -q --once day -- false", 0, "^$")
			s.redis.Do(t, "FLUSHALL")
			s.want("fenced run job -q --once day -- echo forgotten", 0, map[string]string{"Redis": "^forgotten\n$", "Postgres": "^$"}[store])
		})
	}
}

func TestSkippedStartRenewsTheSuccess(t *testing.T) {
	t.Parallel()
	const key, day = "fenced:run/job/once/2027-Q1", 24 * 3600
	s := newShell(t)
	s.want("fenced run job --once 2027-Q1 -- echo ran", 0, "^ran\n$")
	for _, c := range []struct {
		flags         string
		before, after int // whole days left
	}{
		{"", 1, 39},
		{"", 400, 399},           // the run that has succeeded had a long --remember
		{"--remember 48h", 1, 0}, // whoever chooses the time wants the key to run again after it
	} {
		s.redis.Do(t, "EXPIRE", key, fmt.Sprint(c.before*day))
		s.want("fenced run job -q --once 2027-Q1 "+c.flags+" -- echo again", 0, "^$")
		if got := fmt.Sprint(s.redis.Do(t, "EVAL", "return (redis.call('PTTL', KEYS[1]) - 1) / 86400000", "1", key)); got != fmt.Sprint(c.after) {
			t.Errorf("%+v: the record has %s days left", c, got)
		}
	}
}

func TestStaleRunRecordsNoSuccess(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	s.want("fenced run job --once day -- "+psql+"-c 'select fencedstore.raise()'", 76, "status 0, but its writes may have been refused.*is stale")
	s.want("fenced run job --once day -- echo again", 0, "again\n$")
}

func TestSuccessIsRecordedAfterAnOutage(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t)
	p := s.start("fenced run job --redis "+s.redis.Addr()+" --once day -- sh -c 'echo ready; until [ -e go ]; do sleep .05; done; echo done'", "ready")
	s.redis.Proxy.Refuse()
	s.want("touch go", 0, "")
	s.await(p, "done")
	s.want("sleep 4", 0, "") // outlasts fenced's first attempt to record the success
	s.redis.Proxy.Heal()
	s.wantExit(p, 0, "")
	s.want("fenced run job -q --once day -- false", 0, "^$")
}

func TestSuccessIsRecordedAfterALostCommit(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	proxy := s.proxyPostgres()
	p := s.start("fenced run job --once day -- sh -c 'echo ready; until [ -e go ]; do sleep .05; done'", "ready")
	lost := proxy.LoseReply("commit")
	s.want("touch go", 0, "")
	s.wantExit(p, 0, "^ready\n$")
	<-lost
	s.redis.Do(t, "FLUSHALL")
	s.want("fenced run job -q --once day -- false", 0, "^$")
}

func TestStatusShowsTheLastRun(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t)
	s.want("fenced status job --json | jq .last_run", 0, "^null\n$")
	s.want("fenced run job --label host-a --once day -- sh -c 'exit 3'; fenced status job", 0,
		`last run host-a, fence \d+, key "day"\nstarted +2\S+Z\nended +2\S+Z, after \S+\nexit +3\n$`)
	p := s.start(strings.Replace(holdJob, "--label", "--ttl 3s --label", 1), "ready")
	s.want("fenced status job --json | jq -c '.last_run | [.label, .exit_code, (.started_at, .ended_at | type)]'", 0, `^\["host-a",3,"string","string"\]\n$`)
	must(t, syscall.Kill(p.Pid(), syscall.SIGKILL))
	s.want("until fenced status job | grep -q 'state *free'; do sleep .1; done; fenced status job", 0, "last run first.*ended +not recorded")

	s.want("fenced run other --once day --remember 1h -- true", 0, "^$")
	const countKeys = "local n = 0; for _, key in ipairs(redis.call('KEYS', ARGV[1])) do local ttl = redis.call('TTL', key); " +
		"if ttl > ARGV[2] - 600 and ttl <= ARGV[2] + 0 then n = n + 1 end end; return n"
	job, other := s.redis.Do(t, "EVAL", countKeys, "0", "fenced:run/job/*", fmt.Sprint(40*24*3600)), s.redis.Do(t, "EVAL", countKeys, "0", "fenced:run/other/*", "3600")
	if got := fmt.Sprint(job, other); got != "4 3" {
		t.Errorf("records with the right expiry: got %s, want 4 3", got)
	}
}

func TestLateEndDoesNotReplaceANewerRun(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	old := s.start(holdJob, "ready")
	s.want(releaseJob+" --now --yes && fenced run job --label second -- true", 0, "successor has claimed.\nReleased.\n$")
	must(t, syscall.Kill(old.Pid(), syscall.SIGTERM))
	s.wantExit(old, 76, "released by force")
	s.want("fenced status job", 0, "last run second.*exit +0")
}

func TestReleasedFenceIsRefused(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	holder := s.start("fenced run job -- sh -c 'echo $FENCED_FENCE >fence; echo ready; exec sleep 600'", "ready")
	s.want(releaseJob+" --yes", 0, "Waiting up to 8s.*Released")
	s.wantExit(holder, 76, "status 143: the lock was released by force")
	s.want(psql+`-c "select fencedstore.enter('$(cat fence)')"`, 1, "is stale")
}

// "fenced run --once" must work with the Redis ACL that docs/redis.md recommends.
func TestRecordsNeedNoFurtherRights(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	page, err := os.ReadFile("../../docs/redis.md")
	must(t, err)
	s.redis.Do(t, strings.Fields(regexp.MustCompile("ACL SETUSER worker .*").FindString(string(page)))...)
	s.want("export FENCED_REDIS=worker:PASSWORD@$FENCED_REDIS; for i in 1 2; do fenced run job -q --once day -- echo $i; done", 0, "^1\n$")
}

func TestRecordOfALaterFormatIsNotGuessed(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.redis.Do(t, "MSET", "fenced:run/a%20b/ended", "1:later", "fenced:run/a%20b/once/day", "1:later")
	s.want("fenced status 'a b'", 0, "note +The last run cannot be read")
	s.want("fenced run 'a b' --once day -- echo ran", 125, "^fenced: --once: .*cannot read\n$")
}

func TestJobThatWasAskedToEndIsNoSuccess(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	const run = "fenced run job -n --once day --keep-for 1h -- "
	p := s.start(run+`sh -c 'trap "exit 0" TERM; echo ready; for i in $(seq 6000); do sleep .1; done 2>/dev/null'`, "ready")
	must(t, syscall.Kill(p.Pid(), syscall.SIGTERM))
	s.wantExit(p, 143, "no success")
	s.want("fenced status job && "+run+"echo again", 0, "exit +143\nerror +[^\n]*no success.*again\n$")

	p = s.start(`fenced run other -- sh -c 'trap "exit 0" TERM; echo ready; for i in $(seq 6000); do sleep .1; done 2>/dev/null'`, "ready")
	must(t, syscall.Kill(p.Pid(), syscall.SIGTERM))
	s.wantExit(p, 0, "^ready\n$")
}

func TestStatusShowsARunThatCouldNotStart(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	const status = "; fenced status job"
	s.want("fenced run job -- true; fenced run job --label b -- ./missing"+status, 0, "last run b\n.*exit +127\nerror +the command was not found")
	s.want("fenced run job --postgres 127.0.0.1:1 -- true"+status, 0, "exit +125\nerror +cannot use Postgres")
	s.want("fenced run job -n --keep-for 1h -- true; fenced run job -n -- true"+status, 0, "exit +0\n$")
}

func TestMissingGrantOfOnceIsNamed(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	role := s.db + "_job"
	s.sql("create role " + role + "; grant usage on schema fencedstore to " + role + "; grant execute on all functions in schema fencedstore to " + role +
		"; revoke execute on function fencedstore.once from " + role)
	t.Cleanup(func() { s.sql("drop owned by " + role + "; drop role " + role) })
	s.env = append(s.env, "PGOPTIONS=-c role="+role)
	s.want("fenced check", 0, "cannot use fenced run --once\n[^\n]*`fenced grants "+role+"`")
	s.want("fenced run job --once day -- echo ran", 125, "function once.*`fenced grants "+role+"`")
}

func TestOutageIsReportedOnce(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t)
	p := s.start(strings.Replace(holdJob, "--label", "--ttl 4s --label", 1), "ready")
	s.redis.Kill(t)
	s.wantExit(p, 76, "job was ended")
	if out := p.Output(); strings.Count(out, "renewal failed\"") > 1 || strings.Count(out, "not recorded") != 1 {
		t.Errorf(`got %q, want "renewal failed" at most once and "not recorded" once`, out)
	}
}
