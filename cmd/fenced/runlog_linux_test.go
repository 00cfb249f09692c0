package main

import (
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestRunsAreRecordedInAFullRedis(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.redis.Do(t, testenv.PrintedUser(t, "worker")...)
	s.env = append(s.env, "FENCED_REDIS=worker:PASSWORD@"+s.redis.DirectAddr())
	p := s.start("fenced run job --once day -- sh -c 'echo ready; until [ -e go ]; do sleep .05; done'", "ready")
	s.redis.Do(t, "CONFIG", "SET", "maxmemory", "1")
	s.want("touch go", 0, "")
	s.wantExit(p, 0, "^ready\n$")
	s.want("fenced run job -n --once next -- true; fenced status job", 0, "exit +125\nerror +[^\n]*OOM")
	s.redis.Do(t, "CONFIG", "SET", "maxmemory", "0")
	s.want("fenced run job -q --once day -- echo again", 0, "^$")
}

func TestReleaseInAFullRedisRefusesTheHolder(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.start("fenced run job -- sh -c 'echo $FENCED_FENCE >fence; echo ready; exec sleep 600'", "ready")
	s.redis.Do(t, "CONFIG", "SET", "maxmemory", "1")
	s.want(releaseJob+" --yes", 0, "cannot be asked to end its job[^\n]*OOM.*Released")
	s.want(psql+`-c "select fencedstore.enter('$(cat fence)')"`, 1, "is stale")
}

func TestRefusedRecordsAreReported(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.want("fenced run job --once day -- false", 1, "")
	tried, _ := s.redis.Do(t, "GET", "fenced:run/job/tried/day").(string)
	s.want("fenced run job --once day -- true", 0, "")
	s.redis.Do(t, "FLUSHALL") // only Postgres knows of the success
	s.redis.Do(t, "SET", "fenced:run/job/tried/day", tried)
	s.redis.Do(t, "CONFIG", "SET", "min-replicas-to-write", "1")
	s.want("fenced run job -q --once day -- false", 0, "only Postgres has recorded[^\n]*NOREPLICAS")
	s.want("fenced run job -- ./missing", 127, "not recorded[^\n]*NOREPLICAS.*was not found")
}
