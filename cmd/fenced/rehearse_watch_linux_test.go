package main

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fenced-go/fenced/cmd/fenced/internal/rehearsal"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

const terminated = 128 + int(syscall.SIGTERM)

func (s *shell) endWatch(p *testenv.Process, code int, pattern string) {
	s.t.Helper()
	must(s.t, syscall.Kill(p.Pid(), syscall.SIGTERM))
	s.wantExit(p, code, pattern)
}

// lastEvents parses the output of "fenced rehearse --json", and returns the last event of each
// name.
func lastEvents(t *testing.T, p *testenv.Process) map[string]rehearsal.Event {
	t.Helper()
	events := map[string]rehearsal.Event{}
	for line := range strings.Lines(p.Output()) {
		if strings.HasPrefix(line, "fenced: cleaning up") {
			continue
		}
		var e rehearsal.Event
		must(t, json.Unmarshal([]byte(line), &e))
		events[e.Name] = e
	}
	return events
}

func TestRehearsalWatchesASentinelFailover(t *testing.T) {
	slowRehearsal(t)
	group := testenv.NewSentinels(t, 1, 3)
	s := newShell(t).withPostgres().withSentinels(group)
	long, short := s.start("fenced rehearse --watch 1h --ttl 1m --json", watching), s.start("fenced rehearse --watch 1h --ttl 1s", watching)
	testenv.Eventually(t, within, "the replica has both canaries", func() bool {
		return strings.Count(fmt.Sprint(group.Replicas[0].Do(t, "KEYS", "*/canary}:lock")), "canary") == 2
	})
	group.Master.Kill(t)

	s.await(long, "lock-survived")
	s.await(short, "held again")
	s.endWatch(long, terminated, `"outage"[^\n]*"subject":"Redis".*"recovery"[^\n]*"subject":"Redis".*"lock-survived".*nothing is left`)
	events := lastEvents(t, long)
	for _, name := range []string{"jobs", "lock", "claims", "ttl"} {
		if events[name].Outcome != rehearsal.Passed {
			t.Errorf("%s: got %+v, want the outcome %v", name, events[name], rehearsal.Passed)
		}
	}
	// The outage lasts at least a second, the sentinels' down-after-milliseconds.
	if ttl := events["ttl"]; ttl.TookMS < 1000 || ttl.EnoughTTLMS < ttl.TookMS*2 || !events["outage"].Time.Before(events["recovery"].Time) {
		t.Errorf("got %+v, want a ttl event with TookMS >= 1000 and EnoughTTLMS >= 2 * TookMS, and the outage before the recovery", events)
	}
	s.endWatch(short, terminated, `\n\d\d:\d\d:\d\d\.\d{3}\S+ info +outage: Redis.*warning +lock-lost: .*warning +lock: [^\n]*\n +remedy: raise the TTL.*`+
		`passed +claims: .*warning +ttl: [^\n]*a TTL of \d+s would have been enough; it is 1s.*`+nothingIsLeft)
	s.wantNoKeys(group.Replicas[0])
}

func TestRehearsalWatchesARestartOfRedis(t *testing.T) {
	slowRehearsal(t)
	s := newShell(t)
	p := s.start("fenced rehearse --watch 1h", watching)
	s.redis.Kill(t)
	s.await(p, "outage: Redis")
	s.redis.Start(t)
	s.await(p, "held again")
	s.endWatch(p, terminated, "data-lost.*lock-lost.*passed +jobs.*warning +lock: [^\n]*\n[^\n]*appendonly.*skipped +claims.*no TTL would have been enough.*"+nothingIsLeft)
	wantNo(t, p, "lock-survived")
	s.wantNoKeys(s.redis)
}

func TestRehearsalKeepsItsLockAfterALostCommit(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	proxy := s.proxyPostgres()
	p := s.start("fenced rehearse --watch 1h", watching)
	for range 15 { // short jobs commit too, and the canary only once a second
		select {
		case <-proxy.LoseReply("commit\x00"):
		case <-time.After(within):
			t.Fatal("the rehearsal commits no more")
		}
	}
	must(t, syscall.Kill(p.Pid(), syscall.SIGTERM))
	s.await(p, "nothing is left")
	wantNo(t, p, "lock-lost")
}

func TestRehearsalFailsIfRedisStaysDown(t *testing.T) {
	slowRehearsal(t)
	s := newShell(t).withPostgres()
	p := s.start("fenced rehearse --watch 1h", watching)
	s.redis.Pause(t)
	s.await(p, "outage: Redis")
	s.endWatch(p, 1, "failed +jobs: .*unknown +lock: .*passed +claims: .*unknown +ttl: .*warning +cleanup: keys")
	if marks := s.sql("table fencedstore.fence"); marks != "[]" {
		t.Errorf("marks are left: %s", marks)
	}
}

func TestRehearsalWatchesEveryShardAndNode(t *testing.T) {
	slowRehearsal(t)
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		s, nodes := newShell(t), testenv.NewRedisCluster(t, 3)
		p := s.start("fenced rehearse --watch 1h --ttl 5m --redis "+nodes[0].Addr(), watching)
		for _, node := range nodes {
			node.Proxy.Refuse()
			s.await(p, "outage: Redis shard of "+node.Addr())
			node.Proxy.Heal()
			s.await(p, "lock-survived: Redis shard of "+node.Addr())
		}
		s.endWatch(p, terminated, "passed +lock: .*"+nothingIsLeft)
		s.wantNoKeys(nodes...)
	})
	t.Run("cluster failover", func(t *testing.T) {
		t.Parallel()
		s, nodes := newShell(t), testenv.NewRedisCluster(t, 3)
		replica := testenv.AddReplica(t, nodes, 0)
		p := s.start("fenced rehearse --watch 1h --ttl 5m --redis "+nodes[0].Addr(), watching)
		testenv.Eventually(t, within, "the replica has the locks", func() bool { return strings.Count(fmt.Sprint(replica.Do(t, "KEYS", "*:lock")), ":lock") >= 2 })
		nodes[0].Pause(t)
		s.await(p, "lock-survived: Redis shard of "+nodes[0].Addr())
		// The other shards answer CLUSTERDOWN during the failover, and can recover a moment later.
		testenv.Eventually(t, within, "every outage has ended", func() bool {
			output := p.Output()
			return strings.Count(output, " outage: ") == strings.Count(output, " recovery: ")
		})
		s.endWatch(p, terminated, "passed +lock: .*would have been enough.*"+nothingIsLeft)
		s.wantNoKeys(replica, nodes[1], nodes[2])
	})
	t.Run("quorum", func(t *testing.T) {
		t.Parallel()
		s := newShell(t)
		nodes := []*testenv.Redis{s.redis, testenv.NewRedis(t), testenv.NewRedis(t)}
		s.env = append(s.env, "FENCED_QUORUM=1", "FENCED_TTL=5s", "FENCED_REDIS="+strings.Join(testenv.Addrs(nodes...), ","))
		s.want("fenced rehearse", 0, nothingIsLeft)
		p := s.start("fenced rehearse --watch 1h", watching)
		s.redis.Kill(t)
		s.await(p, "outage: Redis node "+s.redis.Addr())
		s.redis.Start(t)
		s.await(p, "recovery: Redis node "+s.redis.Addr())
		s.endWatch(p, terminated, "passed +lock: .*"+nothingIsLeft)
		s.wantNoKeys(nodes...)
	})
}

// promotion is a Postgres primary, its standby, and a running "fenced rehearse --watch" whose URL
// lists both servers.
type promotion struct {
	*shell
	primary *testenv.Postgres
	standby *testenv.Standby
	watch   *testenv.Process
}

func newPromotion(t *testing.T, standbyNames string) *promotion {
	t.Helper()
	p := &promotion{shell: newShell(t), primary: testenv.NewPrimary(t)}
	testdb.Migrate(t, p.primary.DirectURL("postgres"))
	p.standby = testenv.NewStandby(t, p.primary)
	p.primary.Do(t, "", "alter system set synchronous_standby_names = '"+standbyNames+"'")
	p.primary.Do(t, "", "select pg_reload_conf()")
	u, err := url.Parse(p.primary.DirectURL("postgres"))
	must(t, err)
	u.Host += "," + p.standby.DirectAddr()
	p.watch = p.start(fmt.Sprintf("fenced rehearse --watch 1h --postgres '%s&target_session_attrs=read-write'", u), watching)
	p.standby.CatchUp(t)
	return p
}

func (p *promotion) failOver(stop func(*testenv.Postgres, testing.TB), code int, pattern string) {
	p.t.Helper()
	stop(p.primary, p.t)
	p.await(p.watch, "outage: Postgres")
	p.standby.Promote(p.t)
	p.await(p.watch, "recovery: Postgres")
	// Wait for new claims. They hide any claim that the failover has lost, so the rehearsal must
	// detect a loss before they arrive.
	awaitClaims(p.t, p.standby.Postgres, 3)
	p.endWatch(p.watch, code, pattern+".*"+nothingIsLeft)
	if marks := p.standby.Do(p.t, "", "table fencedstore.fence"); len(marks) > 0 {
		p.t.Errorf("marks are left: %s", marks)
	}
}

func TestRehearsalFailsIfThePromotedStandbyLacksAClaim(t *testing.T) {
	slowRehearsal(t)
	p := newPromotion(t, "")
	p.standby.Link.Cut()
	awaitClaims(t, p.primary, 2)
	p.failOver((*testenv.Postgres).Kill, 1, "failed +claim-lost: .*passed +jobs: .*failed +claims: [^\n]*\n +remedy: run fenced raise.*synchronous_standby_names")
}

func TestRehearsalPassesWithASynchronousStandby(t *testing.T) {
	slowRehearsal(t)
	p := newPromotion(t, "standby")
	p.standby.Link.Cut()
	p.await(p.watch, "outage: jobs")
	p.failOver((*testenv.Postgres).Kill, terminated, "recovery: jobs.*passed +jobs: .*passed +lock: .*passed +claims: ")
}

// The old primary stops answering, but is still the first host in the URL. The rehearsal must get
// past it to the promoted standby, and pass.
func TestRehearsalOutlastsASilentPrimary(t *testing.T) {
	slowRehearsal(t)
	p := newPromotion(t, "standby")
	p.failOver((*testenv.Postgres).Pause, terminated, "passed +jobs: .*passed +lock: .*passed +claims: ")
}

// The rehearsal loses all its connections just before it ends, while the old primary does not
// answer. It must reconnect to the new primary, and pass.
func TestRehearsalGivesItsVerdictWithoutAConnectionToTheNewPrimary(t *testing.T) {
	slowRehearsal(t)
	p := newPromotion(t, "standby")
	p.primary.Pause(t)
	p.await(p.watch, "outage: Postgres")
	p.standby.Promote(t)
	p.await(p.watch, "recovery: Postgres")
	awaitClaims(t, p.standby.Postgres, 3)
	p.standby.Do(t, "", "select pg_terminate_backend(pid) from pg_stat_activity where backend_type = 'client backend' and pid <> pg_backend_pid()")
	p.endWatch(p.watch, terminated, "passed +jobs: .*passed +claims: ")
}

func TestRehearsalWarnsOfAnAsynchronousStandby(t *testing.T) {
	slowRehearsal(t)
	p := newPromotion(t, "")
	p.endWatch(p.watch, terminated, "warning +claims: no claim was lost this time[^\n]*\n +remedy: [^\n]*synchronous_standby_names")
}

// awaitClaims waits until server has stored n more claims. The last may not be acknowledged yet.
func awaitClaims(t *testing.T, server *testenv.Postgres, n int) {
	t.Helper()
	newest := func() string { return server.Do(t, "", "select max(fence_id) from fencedstore.fence")[0][0] }
	for range n {
		before := newest()
		testenv.Eventually(t, within, "a job claims", func() bool { return newest() != before })
	}
}

func TestRehearsalOverASlowNetwork(t *testing.T) {
	slowRehearsal(t)
	s, server := newShell(t), testenv.NewPostgres(t)
	s.env = append(s.env, "FENCED_REDIS="+s.redis.Addr(), "FENCED_POSTGRES="+server.URL(testdb.New(t, server)))
	s.redis.Proxy.Delay(100 * time.Millisecond)
	server.Proxy.Delay(100 * time.Millisecond)
	watch := s.start("fenced rehearse --watch 10s", watching)
	s.want("fenced rehearse", 0, allScenariosPass+nothingIsLeft)
	s.wantExit(watch, 0, `passed +jobs: \d+ ran, without an outage.*renewals worked throughout.*`+nothingIsLeft)
}

func TestRehearsalAllowsForRaisedMarks(t *testing.T) {
	slowRehearsal(t)
	s := newShell(t).withPostgres()
	p := s.start("fenced rehearse --watch 1h", watching)
	s.want("fenced raise --yes", 0, "raised")
	s.await(p, "held again")
	s.endWatch(p, terminated, "info +mark-raised.*passed +jobs: .*passed +claims: .*"+nothingIsLeft)
	s.want("fenced rehearse", 0, allScenariosPass+nothingIsLeft)
}

// "fenced rehearse" holds a test lock named canary. If it loses and reacquires that lock during an
// outage, it must not report "lock-survived".
func TestRehearsalDoesNotCallANewLockASurvivor(t *testing.T) {
	slowRehearsal(t)
	s := newShell(t)
	p := s.start("fenced rehearse --watch 1h --ttl 1s", watching)
	key := func(name string) string {
		return strings.Trim(fmt.Sprint(s.redis.Do(t, "KEYS", "*/"+name+"}:lock")), "[]")
	}
	canary, probe := key("canary"), key("probe")
	// Fake an outage by corrupting the key of the rehearsal's health probe.
	s.redis.Do(t, "EVAL", "redis.call('del', KEYS[1]) return redis.call('rpush', KEYS[1], 'wrong type')", "1", probe)
	s.await(p, "outage: Redis")
	s.redis.Do(t, "DEL", canary)
	s.await(p, "held again")
	s.redis.Do(t, "DEL", probe)
	s.await(p, "recovery: Redis")
	// Force one more event and wait for it, so that all earlier events have been printed.
	s.redis.Do(t, "DEL", canary)
	testenv.Eventually(t, within, "the canary is lost again", func() bool { return strings.Count(p.Output(), "lock-lost") >= 2 })
	wantNo(t, p, "lock-survived")
}
