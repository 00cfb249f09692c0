package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestStatusShowsHolderWaitersAndSessions(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	holder := s.start("fenced run job --label first -- "+openTransaction, "ready")
	waiter := s.start("fenced run job -- true", "waiting")
	s.want("until fenced status job --json | jq -e '.waiters == 1 and .fence == .mark.id and .ttl_ms > 0'; do sleep .05; done", 0, "true")
	s.want("fenced status job", 0, `holder +first.*waiters +1.*session +pid \d+, application "psql", idle in transaction, open for \S+\n$`)
	s.want("fenced list j; fenced list x", 0, "^NAME.*\njob +held .* 1  first\nNAME[^\n]*\n$")
	s.want("{ fenced list --json; fenced status job; } | grep -cE '[0-9a-f]{32}'", 1, "^0\n$")
	s.want("fenced __complete status j; fenced __complete status --redis $FENCED_REDIS j", 0, "^job\n.*\njob\n")

	for _, line := range []string{"fenced evict job", "echo n | " + releaseJob, "fenced raise", "echo | fenced forget"} {
		s.want(line, 1, `This .*Go ahead.*nothing was changed`)
	}
	s.want("fenced release job --fence 1 --yes", 1, "not held by fence 1,")
	s.want("echo ' Yes' | fenced evict job && fenced evict other", 0, "psql.*Sessions ended: 1 .*No transaction")
	s.want(releaseJob+" -y && touch go", 0, "first.*Released")
	s.wantExit(waiter, 0, "")
	s.wantExit(holder, 76, "released by force")
}

// tryJobOnce returns when one run of a job of Every has ended with result.
func tryJobOnce(t *testing.T, newLocker func(*fencedlock.Options) (*fencedlock.Locker, error), job fencedlock.Job, result error) {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), within)
	defer stop()
	hooks := &fencedlock.Hooks{JobSucceeded: func(context.Context, string, fencedlock.Job, time.Time, time.Time) { stop() }}
	locker, err := newLocker(&fencedlock.Options{Hooks: hooks})
	must(t, err)
	defer func() { _ = locker.Close() }()
	err = locker.Every(ctx, "ledger", job, nil, func(context.Context, fencedstore.Fence, time.Time) error {
		if result != nil {
			stop()
		}
		return result
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want context.Canceled", err)
	}
}

func TestStatusTellsWhenEachPeriodicJobHasSucceeded(t *testing.T) {
	t.Parallel()
	for _, deployment := range []string{"one Redis", "Cluster", "quorum"} {
		t.Run(deployment, func(t *testing.T) {
			t.Parallel()
			s := newShell(t)
			servers := []*testenv.Redis{s.redis}
			switch deployment {
			case "Cluster":
				testenv.SkipIfShort(t)
				servers = testenv.NewRedisCluster(t, 3)
				s.env = append(s.env, "FENCED_REDIS="+servers[0].Addr())
			case "quorum":
				servers = append(servers, testenv.NewRedis(t), testenv.NewRedis(t))
				s.env = append(s.env, "FENCED_QUORUM=1", "FENCED_QUORUM_PERSIST=1", "FENCED_REDIS="+strings.Join(testenv.Addrs(servers...), ","))
			}
			var clients []redis.UniversalClient
			for _, server := range servers {
				client := redis.NewUniversalClient(&redis.UniversalOptions{Addrs: []string{server.Addr()}, IsClusterMode: deployment == "Cluster"})
				defer func() { _ = client.Close() }()
				clients = append(clients, client)
			}
			newLocker := func(opts *fencedlock.Options) (*fencedlock.Locker, error) {
				if deployment != "quorum" {
					return fencedlock.New(clients[0], opts)
				}
				opts.NodesPersist = true
				return fencedlock.NewQuorum(clients, opts)
			}
			tryJobOnce(t, newLocker, fencedlock.Job{Name: "statements", Months: 12}, nil)
			tryJobOnce(t, newLocker, fencedlock.Job{Name: "poll", Period: time.Second}, nil)
			tryJobOnce(t, newLocker, fencedlock.Job{Name: "broken", Period: time.Hour}, errors.New("a bad item"))
			for _, client := range clients { // the lock's counter expires an hour after a run
				must(t, client.Del(t.Context(), "fenced:{ledger}:fence").Err())
			}
			if deployment == "quorum" {
				servers[0].Kill(t)
			}

			s.want("until fenced status ledger --json 2>/dev/null | jq -e '.jobs[1].open'; do sleep .05; done", 0, "true")
			s.want("fenced status ledger | grep -v 'quorum does not answer'", 0, `\njob +"broken" has no success on record\n`+
				`job +"poll" succeeded 2\S+, due since 2\S+\n`+
				`job +"statements" succeeded 2\S+, next due 2\d+-01-01T00:00:00Z\n$`)
			s.want("fenced status ledger --json | jq -c .jobs", 0,
				`\[\{"name":"broken","next":"2[^"]+","open":true\},.*\{"name":"statements","succeeded":"2[^"]+","next":"2[^"]+","open":false\}\]`)
			s.want("fenced runs ledger", 0, "fenced status NAME")
		})
	}
}

// withPeriodicJob records a success of the job "statements" on the lock "ledger".
func (s *shell) withPeriodicJob() *shell {
	s.t.Helper()
	client := redis.NewClient(&redis.Options{Addr: s.redis.Addr()})
	defer func() { _ = client.Close() }()
	newLocker := func(opts *fencedlock.Options) (*fencedlock.Locker, error) { return fencedlock.New(client, opts) }
	tryJobOnce(s.t, newLocker, fencedlock.Job{Name: "statements", Months: 1}, nil)
	return s
}

// beforeEachScan sends the command's requests to Redis through a proxy, which calls fn before each SCAN.
func (s *shell) beforeEachScan(fn func()) {
	s.t.Helper()
	proxy, err := testenv.NewProxy(s.redis.DirectAddr())
	must(s.t, err)
	s.t.Cleanup(func() { _ = proxy.Close() })
	proxy.OnRequest(func(request []byte) {
		if bytes.Contains(request, []byte("\r\nscan\r\n")) {
			fn()
		}
	})
	s.env = append(s.env, "FENCED_REDIS="+proxy.Addr())
}

func TestStatusPrintsTheLockBeforeItSearchesForJobs(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPeriodicJob()
	s.redis.Do(t, "SET", "fenced:run/ledger/started", "unreadable") // causes a note
	s.beforeEachScan(func() {
		printed, err := os.ReadFile(filepath.Join(s.dir, "out"))
		if !bytes.Contains(printed, []byte("The last run cannot be read")) {
			t.Errorf("when the search began, got the output %q, %v; want the lock and its note", printed, err)
		}
	})
	s.want("fenced status ledger >out && cat out", 0, `^name +ledger\nstate +free\nwaiters +0\nnote [^\n]*\njob +"statements"[^\n]*\n$`)
}

func TestStatusNamesTheSearchForJobsIfItTakesTooLong(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPeriodicJob()
	// Redis answers each SCAN, but the search needs 50 of them.
	s.redis.Do(t, "EVAL", "for i = 1, 50000 do redis.call('SET', 'foreign:' .. i, '') end return 0", "0")
	s.beforeEachScan(func() { <-time.After(50 * time.Millisecond) })
	s.env = append(s.env, jobSearchTimeoutVariable+"=300ms")
	const note = "The periodic jobs cannot be read: the search for them through all keys of Redis takes longer than 300ms"
	s.want("fenced status ledger", 0, `state +free.*\nnote +`+note+`\n$`)
	s.want("fenced status ledger --json | jq -c '[.state, .notes]'", 0, `^\["free",\["`+note+`"\]\]\n$`)
}

func TestStatusShowsTheLockIfItMayNotListTheJobs(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPeriodicJob()
	s.redis.Do(t, "ACL", "SETUSER", "default", "-scan")
	s.want("fenced status ledger", 0, `state +free.*The periodic jobs cannot be read: .*needs \+scan`)
	s.want("fenced status other | grep -c periodic", 1, "^0\n$")
}
