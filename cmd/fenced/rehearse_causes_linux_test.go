package main

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

func (s *shell) withSentinels(group *testenv.Sentinels) *shell {
	addrs := testenv.Addrs(group.Sentinels...)
	s.env = append(s.env, fmt.Sprintf("FENCED_REDIS=%s?master_name=%s&addr=%s", addrs[0], testenv.SentinelMaster, strings.Join(addrs[1:], "&addr=")))
	return s
}

func wantNo(t *testing.T, p *testenv.Process, text string) {
	t.Helper()
	if strings.Contains(unwrapped(p), text) {
		t.Errorf("got %q, want output without it:\n%s", text, p.Output())
	}
}

const hungSessions = "select count(*) from pg_stat_activity where datname = current_database() and state = 'idle in transaction' and state_change < now() - interval '300ms'"

func TestRehearsalWarnsOfPreparedStatementsBehindAPooler(t *testing.T) {
	slowRehearsal(t)
	s := newShell(t).withPostgres()
	direct := testenv.SharedPostgres(t).DirectURL(s.db)
	watch := func(b *testenv.PgBouncer, query string) string {
		return "fenced rehearse -w 1s --postgres '" + b.URL(t, direct) + query + "'"
	}
	const warns, silent = "warning +pooler: [^\n]*\n +remedy: [^\n]*default_query_exec_mode=exec", `^[^\n]*setup: [^\n]*\n[^\n]* info `
	pooler := testenv.NewPgBouncer(t, direct)
	if pooler.Major > 1 || pooler.Minor >= 21 {
		s.want(watch(testenv.NewPgBouncer(t, direct, "max_prepared_statements = 100"), ""), 0, silent)
		pooler = testenv.NewPgBouncer(t, direct, "max_prepared_statements = 0")
	}
	s.want(watch(pooler, ""), 0, warns)
	s.want(watch(pooler, "&default_query_exec_mode=cache_statement"), 0, warns)
	s.want(watch(pooler, "&default_query_exec_mode=exec"), 0, silent)
	s.want(watch(testenv.NewPgBouncer(t, direct, "pool_mode = session"), ""), 0, silent)
	s.want(watch(testenv.NewPgBouncer(t, direct, "pool_mode = statement"), ""), 1, "unknown +setup: [^\n]*\n +remedy: [^\n]*pool_mode = transaction")
	if left := pooler.Do(t, direct, "select name from pg_prepared_statements"); len(left) > 0 {
		t.Errorf("statements are left: %s", left)
	}
}

func TestRehearsalWarnsOfSeveralHostsWithoutATimeout(t *testing.T) {
	slowRehearsal(t)
	s, server := newShell(t).withPostgres(), testenv.SharedPostgres(t)
	address := strings.Replace(server.DirectURL(s.db), server.DirectAddr(), server.DirectAddr()+","+server.Addr(), 1)
	s.want("fenced rehearse -w 1s --postgres '"+address+"'", 0, "warning +address: [^\n]*\n +remedy: [^\n]*connect_timeout=2")
	s.want("fenced rehearse -w 1s --postgres '"+address+"&connect_timeout=2'", 0, `^[^\n]*setup: [^\n]*\n[^\n]* info `)
}

// Redis loses the rehearsal's test lock, as in a restart without persistence. The report must
// advise appendonly, because a longer TTL would not help.
func TestRehearsalPassesNoTTLIfTheCanaryIsLost(t *testing.T) {
	slowRehearsal(t)
	s := newShell(t)
	p := s.start("fenced rehearse --watch 1h", watching)
	s.redis.Do(t, "DEL", strings.Trim(fmt.Sprint(s.redis.Do(t, "KEYS", "*/canary}:lock")), "[]"))
	s.endWatch(p, terminated, "warning +lock: .*warning +ttl: the canary lock was lost[^\n]*\n[^\n]*appendonly")
}

func TestRehearsalSaysThatNodesCannotVote(t *testing.T) {
	slowRehearsal(t)
	s := newShell(t)
	nodes := []*testenv.Redis{s.redis, testenv.NewRedis(t), testenv.NewRedis(t)}
	p := s.start("fenced rehearse --watch 1h --quorum --ttl 8s --redis "+strings.Join(testenv.Addrs(nodes...), ","), watching)
	for _, node := range nodes[:2] {
		node.Kill(t)
		node.Start(t)
	}
	s.await(p, "recovery: jobs")
	s.endWatch(p, terminated, "jobs: [^\n]*votes in[^\n]*\n +remedy: [^\n]*one TTL.*(passed +lock: |warning +ttl: )")
}

func TestRehearsalWithAStoppedSentinel(t *testing.T) {
	slowRehearsal(t)
	group := testenv.NewSentinels(t, 1, 3)
	s := newShell(t).withPostgres().withSentinels(group)
	group.Sentinels[1].Pause(t)
	s.want("fenced rehearse", 0, allScenariosPass+nothingIsLeft)
}

func TestRehearsalBoundsItsTransactionWhileStopped(t *testing.T) {
	slowRehearsal(t)
	s := newShell(t).withPostgres()
	p := s.start("fenced rehearse", "paused-holder")
	testenv.Eventually(t, within, "the transaction hangs", func() bool { return s.sql(hungSessions) == "[[1]]" })
	p.Pause(t)
	testenv.Eventually(t, 20*time.Second, "the server ends the transaction", func() bool { return s.sql(hungSessions) == "[[0]]" })
}

func TestRehearsalDoesNotCallARestartATimeout(t *testing.T) {
	slowRehearsal(t)
	s := newShell(t).withPostgres()
	p := s.start("fenced rehearse", "paused-holder")
	// End the sessions, as a fast shutdown of Postgres does.
	terminate := strings.Replace(hungSessions, "count(*)", "count(pg_terminate_backend(pid))", 1)
	testenv.Eventually(t, within, "the hung transaction is ended", func() bool { return s.sql(terminate) == "[[1]]" })
	s.wantExit(p, 1, "unknown +hung-transaction: [^\n]*57P01")
}

func TestRehearsalSaysWhenThePrimaryChanges(t *testing.T) {
	slowRehearsal(t)
	t.Run("sentinel", func(t *testing.T) {
		t.Parallel()
		s, group := newShell(t), testenv.NewSentinels(t, 1, 1)
		sentinel := group.Sentinels[0]
		// Allow enough time, or the sentinel aborts the failover.
		sentinel.Do(t, "SENTINEL", "SET", testenv.SentinelMaster, "failover-timeout", "60000")
		p := s.start("fenced rehearse --watch 1h --redis "+sentinel.Addr()+"?master_name="+testenv.SentinelMaster, watching)
		testenv.Eventually(t, within, "a failover begins", func() bool {
			_, err := sentinel.TryDo("SENTINEL", "FAILOVER", testenv.SentinelMaster)
			return err == nil
		})
		s.await(p, "primary-changed: Redis: the primary is now "+group.Replicas[0].Addr()+", and was "+group.Master.Addr())
	})
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		s, nodes := newShell(t), testenv.NewRedisCluster(t, 3)
		replica := testenv.AddReplica(t, nodes, 0)
		p := s.start("fenced rehearse --watch 1h --redis "+nodes[0].Addr(), watching)
		replica.Do(t, "CLUSTER", "FAILOVER")
		s.await(p, "the primary is now "+replica.Addr())
	})
}

func TestRehearsalCannotVouchForClaimsAfterARaise(t *testing.T) {
	slowRehearsal(t)
	p := newPromotion(t, "")
	p.standby.Link.Cut()
	awaitClaims(t, p.primary, 2)
	p.primary.Kill(t)
	p.await(p.watch, "outage: Postgres")
	p.watch.Pause(t)
	p.standby.Promote(t)
	p.standby.Do(t, "", "select fencedstore.raise()")
	p.watch.Resume(t)
	p.await(p.watch, "primary-changed: Postgres: the primary is now "+p.standby.DirectAddr())
	p.await(p.watch, "mark-raised")
	p.endWatch(p.watch, terminated, "warning +claims: the marks were raised")
}

func TestRehearsalNamesWhatRedisRefuses(t *testing.T) {
	slowRehearsal(t)
	for cause, c := range map[string]struct {
		commands []string
		remedy   string
	}{
		"OOM":        {[]string{"CONFIG SET maxmemory 1"}, "raise maxmemory"},
		"NOREPLICAS": {[]string{"CONFIG SET min-replicas-to-write 1"}, "min-replicas-to-write"},
		"WRONGPASS":  {[]string{"ACL SETUSER worker resetpass >other", "CLIENT KILL USER worker"}, "does not replicate users"},
	} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			s := newShell(t).withPostgres()
			s.asService()
			p := s.start("fenced rehearse --watch 1h", watching)
			for _, command := range c.commands {
				s.redis.Do(t, strings.Fields(command)...)
			}
			s.await(p, "outage: jobs")
			s.await(p, cause)
			s.endWatch(p, 1, "failed +jobs: [^\n]*"+cause+"[^\n]*\n +remedy: [^\n]*"+c.remedy)
		})
	}
}

func TestRehearsalExplainsAWrongAddress(t *testing.T) {
	slowRehearsal(t)
	s, group := newShell(t), testenv.NewSentinels(t, 1, 1)
	sentinel := group.Sentinels[0].Addr()
	const unknownName = "unknown +setup: [^\n]*sentinels know no primary of that name\n +remedy: [^\n]*master_name"
	s.want("fenced rehearse --redis '"+sentinel+"?master_name=typo'", 1, unknownName)
	s.want("fenced rehearse --redis '"+sentinel+"?master_name=typo&addr="+sentinel+"'", 1, unknownName+".*"+nothingIsLeft)
	s.want("fenced rehearse --redis "+sentinel, 1, "unknown +setup: [^\n]*is a sentinel[^\n]*\n +remedy: [^\n]*master_name.*"+nothingIsLeft)
	s.want("fenced rehearse --redis "+group.Replicas[0].Addr(), 1, "READONLY[^\n]*\n +remedy: [^\n]*primary.*"+nothingIsLeft)
	s.redis.Kill(t)
	s.want("fenced rehearse --json | jq -r '.name + .outcome'", 1, "^setupunknown\n$")
}

func TestRehearsalNamesAMissingSynchronousStandby(t *testing.T) {
	slowRehearsal(t)
	s, server := newShell(t), testenv.NewPrimary(t)
	address := server.DirectURL("postgres")
	testdb.Migrate(t, address)
	server.Do(t, "", "alter system set synchronous_standby_names = 'standby'")
	server.Do(t, "", "select pg_reload_conf()")
	s.want("fenced rehearse --postgres '"+address+"'", 1, "unknown +setup: [^\n]*within 5s[^\n]*\n +remedy: [^\n]*synchronous_standby_names")
}

func TestRehearsalDoesNotBlameServersForItsOwnPause(t *testing.T) {
	slowRehearsal(t)
	s := newShell(t).withPostgres()
	p := s.start("fenced rehearse --watch 1h --ttl 3s", watching)
	p.Pause(t)
	testenv.Eventually(t, within, "the canary expires", func() bool { return fmt.Sprint(s.redis.Do(t, "KEYS", "*/canary}:lock")) == "[]" })
	p.Resume(t)
	s.await(p, "held again")
	s.endWatch(p, terminated, "info +paused: .*without an outage.*warning +ttl: [^\n]*this command was paused")
	wantNo(t, p, "raise the TTL")
}

func TestRehearsalEndsAtASecondCtrlC(t *testing.T) {
	slowRehearsal(t)
	s := newShell(t)
	p := s.start("env --default-signal=INT fenced rehearse --watch 1h", watching)
	s.redis.Pause(t)
	s.await(p, "outage: Redis")
	testenv.Eventually(t, within, "the command ends", func() bool { return syscall.Kill(p.Pid(), syscall.SIGINT) != nil })
	s.wantExit(p, -1, "the clean-up was cut short")
}

func TestRehearsalWarnsOfEviction(t *testing.T) {
	slowRehearsal(t)
	s := newShell(t)
	s.redis.Do(t, "CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
	s.want("fenced rehearse --watch 1s", 0, "warning +eviction: [^\n]*allkeys-lru[^\n]*\n +remedy: [^\n]*noeviction")
}
