package fenced_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// These tests pause and kill real processes and servers. integration_worker_test.go has the
// worker processes, which act on the requests of a test.

func TestMain(m *testing.M) {
	workerRole.RunIfChild()
	runOnContainers()
	testenv.Main(m)
}

// patience bounds every wait. It is long, because the machine may be busy.
const patience = 2 * time.Minute

// lease is a TTL that a test can wait out. It leaves a busy machine enough time for a write.
const lease = 3 * time.Second

type env struct {
	redis    *testenv.Redis
	postgres *testenv.Postgres
	db       string
}

func newEnv(t *testing.T) env {
	t.Helper()
	return newEnvOn(t, testenv.NewRedis(t), testenv.SharedPostgres(t))
}

func newEnvOn(t *testing.T, r *testenv.Redis, p *testenv.Postgres) env {
	t.Helper()
	e := env{r, p, testdb.New(t, p)}
	p.Do(t, e.db, "CREATE TABLE counter (n int NOT NULL); INSERT INTO counter VALUES (0);"+
		"CREATE TABLE entry (op text PRIMARY KEY, fence_id bigint NOT NULL)")
	return e
}

// startWorker starts a worker process. By default, the worker bypasses the proxies, and its lease
// outlasts the test. change, if not nil, edits that configuration.
func (e env) startWorker(t *testing.T, name string, change func(*workerConfig)) *worker {
	t.Helper()
	s := workerConfig{Name: name, Redis: e.redis.DirectAddr(), Postgres: e.postgres.DirectURL(e.db), TTL: patience}
	if change != nil {
		change(&s)
	}
	return &worker{workerRole.Start(t, s), name}
}

func withShortLease(s *workerConfig) { s.TTL = lease }

// withRedisProxy connects a worker to Redis through the proxy, which the test can cut.
func (e env) withRedisProxy(s *workerConfig) { s.Redis = e.redis.Addr() }

func (e env) count(t *testing.T) int {
	t.Helper()
	n, err := strconv.Atoi(e.postgres.Do(t, e.db, "SELECT n FROM counter")[0][0])
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// wantStale checks that Postgres itself refused the fence as stale.
func wantStale(t *testing.T, w *worker, r result) {
	t.Helper()
	if !r.is("stale") || r.Code != "ZF001" {
		t.Errorf("%s: got %+v, want a stale fence and SQLSTATE ZF001", w.name, r)
	}
}

func wantHigherFence(t *testing.T, before, after result) {
	t.Helper()
	if after.Fence <= before.Fence {
		t.Errorf("fence %d after %d", after.Fence, before.Fence)
	}
}

// pausePastLease pauses worker a while it holds the lock, until worker b has taken over and written.
// It then calls beforeResume, resumes worker a, and checks that Postgres refuses its statements.
func pausePastLease(t *testing.T, e env, beforeResume func()) {
	t.Helper()
	a := e.startWorker(t, "a", func(s *workerConfig) {
		withShortLease(s)
		e.withRedisProxy(s)
	})
	b := e.startWorker(t, "b", nil)
	first := a.mustCall(t, request{Op: opAcquire})
	a.mustCall(t, request{Op: opWrite, N: 1})
	a.Pause(t)
	second := b.mustCall(t, request{Op: opAcquire})
	wantHigherFence(t, first, second)
	if r := b.mustCall(t, request{Op: opRead}); r.N != 1 {
		t.Errorf("b reads %d, want what a wrote before it was stopped", r.N)
	}
	b.mustCall(t, request{Op: opWrite, N: 2})
	beforeResume()
	a.send(t, request{Op: opLockErr})
	a.send(t, request{Op: opWrite, N: 3})
	a.send(t, request{Op: opRead})
	a.Resume(t)
	if r := a.receive(t); !r.is("lost") {
		t.Errorf("a's first check of its lock got %+v, want ErrLost", r)
	}
	wantStale(t, a, a.receive(t))
	wantStale(t, a, a.receive(t))
	b.mustCall(t, request{Op: opRelease})
	if n := e.count(t); n != 2 {
		t.Errorf("the counter is %d, want 2, which b wrote", n)
	}
}

func TestDatabaseRefusesAHolderThatWasStopped(t *testing.T) {
	t.Parallel()
	pausePastLease(t, newEnv(t), func() {})
}

func TestDatabaseRefusesAStoppedHolderWithoutRedis(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	pausePastLease(t, e, e.redis.Proxy.Cut)
}

func TestCheckBeforeAWriteProvesNothing(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	a := e.startWorker(t, "a", withShortLease)
	b := e.startWorker(t, "b", nil)
	first := a.mustCall(t, request{Op: opAcquire})
	if r := a.call(t, request{Op: opCheckThenWrite, N: 1}); r.Err != "" {
		t.Fatalf("a's check of its lock failed: %+v", r)
	}
	a.Pause(t) // between the check and the write
	wantHigherFence(t, first, b.mustCall(t, request{Op: opAcquire}))
	b.mustCall(t, request{Op: opWrite, N: 2})
	a.send(t, request{Op: opContinue})
	a.Resume(t)
	wantStale(t, a, a.receive(t))
	if n := e.count(t); n != 2 {
		t.Errorf("the counter is %d, want 2", n)
	}
}

// maxPollInterval is the longest time between two polls of a waiter.
const maxPollInterval = 500 * time.Millisecond

func TestKilledHolderIsSucceededAfterItsLease(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	const bound = 2 * (lease + maxPollInterval) // waiting for a second lease would take longer
	var took time.Duration
	for n := 1; n <= 3; n++ { // a busy machine may be late once, but not each time
		took = e.timeTakeoverAfterKill(t, n)
		if took <= bound {
			return
		}
	}
	t.Errorf("b waited for %v in the last attempt, but a lease and a poll take %v", took, lease+maxPollInterval)
}

// timeTakeoverAfterKill kills a holder that has written n. It returns how long the successor then
// waits for the lock.
func (e env) timeTakeoverAfterKill(t *testing.T, n int) time.Duration {
	t.Helper()
	a := e.startWorker(t, "a", withShortLease)
	b := e.startWorker(t, "b", nil)
	first := a.mustCall(t, request{Op: opAcquire})
	a.mustCall(t, request{Op: opWrite, N: n})
	b.send(t, request{Op: opAcquire})
	a.Kill(t)
	killed := time.Now()
	second := b.receive(t)
	took := time.Since(killed)
	if second.Err != "" {
		t.Fatal(second.Err)
	}
	wantHigherFence(t, first, second)
	if r := b.mustCall(t, request{Op: opRead}); r.N != n {
		t.Errorf("b reads %d, want %d", r.N, n)
	}
	b.mustCall(t, request{Op: opRelease})
	return took
}

func TestCountGoesOnAfterRedisWasPaused(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	e := newEnv(t)
	a := e.startWorker(t, "a", withShortLease)
	b := e.startWorker(t, "b", nil)
	first := a.mustCall(t, request{Op: opAcquire})
	a.mustCall(t, request{Op: opWrite, N: 1})
	e.redis.Pause(t)
	if r := a.call(t, request{Op: opAwaitLoss}); !r.is("lost") {
		t.Errorf("the context ends with %+v, want *LostError", r)
	}
	b.send(t, request{Op: opAcquire})
	e.redis.Resume(t)
	second := b.receive(t)
	if second.Err != "" { // Redis answered too late, so the caller must retry
		second = b.mustCall(t, request{Op: opAcquire})
	}
	wantHigherFence(t, first, second)
	b.mustCall(t, request{Op: opWrite, N: 3})
	wantStale(t, a, a.call(t, request{Op: opWrite, N: 4}))
	if n := e.count(t); n != 3 {
		t.Errorf("the counter is %d, want 3", n)
	}
}

// takeOverAfterDataLoss empties Redis while worker a holds the lock. It checks that worker b gets a
// higher fence, and that Postgres refuses worker a.
func takeOverAfterDataLoss(t *testing.T, e env) {
	t.Helper()
	a := e.startWorker(t, "a", withShortLease)
	b := e.startWorker(t, "b", nil)
	first := a.mustCall(t, request{Op: opAcquire})
	a.mustCall(t, request{Op: opWrite, N: 1})
	e.redis.Do(t, "FLUSHALL")
	second := b.mustCall(t, request{Op: opAcquire})
	wantHigherFence(t, first, second)
	wantStale(t, a, a.call(t, request{Op: opWrite, N: 3}))
	if r := b.mustCall(t, request{Op: opRead}); r.N != 1 {
		t.Errorf("b reads %d, want 1", r.N)
	}
	b.mustCall(t, request{Op: opWrite, N: 2})
	if r := a.call(t, request{Op: opAwaitLoss}); !r.is("lost") {
		t.Errorf("the lock of a ends with %+v, want ErrLost", r)
	}
	b.mustCall(t, request{Op: opRelease})
	if n := e.count(t); n != 2 {
		t.Errorf("the counter is %d, want 2", n)
	}
}

func TestRedisThatLostItsDataGoesOn(t *testing.T) {
	t.Parallel()
	takeOverAfterDataLoss(t, newEnv(t))
}

// Redis loses a fence counter that was a day ahead of the clock. The next fence comes from the
// clock, so Postgres refuses it as too low. The Locker must retry with a higher fence.
func TestFloorHealsAfterDataLossWithAClockFarBehind(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	ahead := time.Now().Add(24 * time.Hour).UnixMicro()
	e.redis.Do(t, "SET", "fenced:{"+resource+"}:fence", strconv.FormatInt(ahead, 10))
	takeOverAfterDataLoss(t, e)
	rows := e.postgres.Do(t, e.db, "SELECT fence_id FROM fencedstore.fence")
	if len(rows) != 1 || rows[0][0] < strconv.FormatInt(ahead, 10) {
		t.Errorf("the mark is %v, want one above %d: the clock alone got through", rows, ahead)
	}
}

func TestContextEndsBeforeTheLeaseWhenRedisIsUnreachable(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	a := e.startWorker(t, "a", func(s *workerConfig) {
		e.withRedisProxy(s)
		s.TTL = 3 * time.Second
		s.RenewEvery = s.TTL * 9 / 10 // no renewal succeeds, so the end of the lease is known
	})
	for range 5 { // a busy machine may be late once, and not every time
		a.mustCall(t, request{Op: opAcquire})
		e.redis.Proxy.Cut()
		r := a.call(t, request{Op: opAwaitLoss})
		if !r.is("lost") {
			t.Fatalf("the context ends with %+v, want *LostError", r)
		}
		if r.EndedBeforeLease {
			return
		}
		e.redis.Proxy.Heal()
	}
	t.Error("the lease ended before the context, five times out of five")
}

// gatedCommit installs a trigger. While a session holds advisory lock 1, the trigger blocks every
// commit that adds an entry.
const gatedCommit = "CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS " +
	"$$BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END$$;" +
	"CREATE CONSTRAINT TRIGGER gate AFTER INSERT ON entry DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION gate()"

// blockNextCommit takes the advisory lock of gatedCommit, and waits until a commit is blocked.
// Closing the returned connection lets the commit proceed.
func (e env) blockNextCommit(t *testing.T) *pgx.Conn {
	t.Helper()
	c, err := pgx.Connect(t.Context(), e.postgres.DirectURL(e.db))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Exec(t.Context(), "SELECT pg_advisory_lock(1)"); err != nil {
		t.Fatal(err)
	}
	testenv.Eventually(t, patience, "a commit waits", func() bool {
		return e.postgres.Do(t, e.db, "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND (classid, objid) = (0, 1) AND NOT granted")[0][0] != "0"
	})
	return c
}

// incrementThroughRestarts kills and restarts Postgres while two workers increment the counter.
// Some crashes roll a commit back. Others lose the reply to a commit that has succeeded.
func incrementThroughRestarts(t *testing.T, e env) {
	t.Helper()
	const each = 40
	e.postgres.Do(t, e.db, gatedCommit)
	var workers []*worker
	for _, name := range []string{"a", "b"} {
		workers = append(workers, e.startWorker(t, name, func(s *workerConfig) { s.Postgres = e.postgres.URL(e.db) }))
	}
	requests := 0
	for _, crash := range []func(*testing.T){e.killDuringCommit, e.killAfterCommit, e.killDuringCommit, e.killAfterCommit} {
		for e.count(t)+4*len(workers)*each > requests*len(workers)*each { // the workers must not run out of work
			requests++
			for _, w := range workers {
				w.send(t, request{Op: opIncrement, N: each})
			}
		}
		unknown := countOutputLines(workers, logUnknownOutcome)
		crash(t)
		before := e.count(t)
		testenv.Eventually(t, patience, "a worker has an unknown outcome, and the counter rises again", func() bool {
			return countOutputLines(workers, logUnknownOutcome) > unknown && e.count(t) > before
		})
	}
	for _, w := range workers {
		for range requests {
			if r := w.receive(t); r.Err != "" {
				t.Errorf("%s: %s", w.name, r.Err)
			}
		}
	}
	e.wantIncrements(t, requests*len(workers)*each)
	unknown := countOutputLines(workers, logUnknownOutcome)
	committed := countOutputLines(workers, logAlreadyCommitted)
	if committed == 0 || committed == unknown {
		t.Errorf("%d unknown outcomes, %d of them committed, want both commits and rollbacks", unknown, committed)
	}
}

// wantIncrements checks that no increment was lost or doubled.
func (e env) wantIncrements(t *testing.T, want int) {
	t.Helper()
	if got := e.count(t); got != want {
		t.Errorf("the counter is %d, want %d", got, want)
	}
	rows := e.postgres.Do(t, e.db, "SELECT count(*) FROM entry")
	if got, err := strconv.Atoi(rows[0][0]); err != nil || got != want {
		t.Errorf("there are %v entries, want %d", rows, want)
	}
}

func (e env) killDuringCommit(t *testing.T) {
	t.Helper()
	gate := e.blockNextCommit(t)
	e.postgres.Kill(t)
	_ = gate.Close(t.Context()) // its server is gone
	e.postgres.Start(t)
}

// killAfterCommit lets a commit complete and drops its reply. It then kills and restarts Postgres.
func (e env) killAfterCommit(t *testing.T) {
	t.Helper()
	gate := e.blockNextCommit(t)
	e.postgres.Proxy.CutReplies()
	_ = gate.Close(t.Context()) // the connection closes even after an error
	testenv.Eventually(t, patience, "Postgres has no active statement", func() bool {
		return e.postgres.Do(t, e.db, "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND pid <> pg_backend_pid()")[0][0] == "0"
	})
	e.postgres.Proxy.Reset()
	e.postgres.Proxy.Heal()
	e.postgres.Kill(t)
	e.postgres.Start(t)
}

func countOutputLines(workers []*worker, line string) (n int) {
	for _, w := range workers {
		n += strings.Count(w.Output(), line+"\n")
	}
	return n
}

func TestNothingIsLostOrDoubledWhenPostgresIsKilled(t *testing.T) {
	t.Parallel()
	incrementThroughRestarts(t, newEnvOn(t, testenv.NewRedis(t), testenv.NewPostgres(t)))
}
