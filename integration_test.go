package fenced_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

func TestMain(m *testing.M) {
	workerRole.RunIfChild()
	runOnContainers()
	testenv.Main(m)
}

// patience bounds every wait: long, because the machine may be busy.
const patience = 2 * time.Minute

// lease is short enough to wait for, and long enough to write in on a busy machine.
const lease = 3 * time.Second

// env is what the workers of one test share.
type env struct {
	redis    *testenv.Redis
	postgres *testenv.Postgres
	db       string
}

// newEnv is a Redis of the test's own and a database on the shared Postgres.
func newEnv(t *testing.T) env {
	t.Helper()
	return newEnvOn(t, testenv.NewRedis(t), testenv.SharedPostgres(t))
}

// newEnvOn makes a database with the workers' tables on the given servers.
func newEnvOn(t *testing.T, r *testenv.Redis, p *testenv.Postgres) env {
	t.Helper()
	e := env{r, p, testdb.New(t, p)}
	p.Do(t, e.db, "CREATE TABLE counter (n int NOT NULL); INSERT INTO counter VALUES (0);"+
		"CREATE TABLE entry (op text PRIMARY KEY, fence_id bigint NOT NULL)")
	return e
}

// worker starts a worker that reaches its servers directly and whose lease outlasts the
// test, unless change says otherwise.
func (e env) worker(t *testing.T, name string, change func(*setup)) *worker {
	t.Helper()
	s := setup{Name: name, Redis: e.redis.DirectAddr(), Postgres: e.postgres.DirectURL(e.db), TTL: patience}
	if change != nil {
		change(&s)
	}
	return &worker{workerRole.Start(t, s), name}
}

// brief gives a worker a lease whose end can be waited for.
func brief(s *setup) { s.TTL = lease }

// throughProxy has a worker's way to Redis lead through the proxy.
func (e env) throughProxy(s *setup) { s.Redis = e.redis.Addr() }

func (e env) count(t *testing.T) int {
	t.Helper()
	n, err := strconv.Atoi(e.postgres.Do(t, e.db, "SELECT n FROM counter")[0][0])
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// refused checks that the database itself said that a fence is stale.
func refused(t *testing.T, w *worker, r result) {
	t.Helper()
	if !r.is("stale") || r.Code != "ZF001" {
		t.Errorf("%s: got %+v, want a stale fence and SQLSTATE ZF001", w.name, r)
	}
}

// newer checks that a successor's fence is above its predecessor's.
func newer(t *testing.T, before, after result) {
	t.Helper()
	if after.Fence <= before.Fence {
		t.Errorf("fence %d after %d", after.Fence, before.Fence)
	}
}

// stopPastTTL has a hold the lock and stand still until b has taken over and
// written. cut is done while a stands still.
func stopPastTTL(t *testing.T, e env, cut func()) {
	t.Helper()
	a, b := e.worker(t, "a", func(s *setup) { brief(s); e.throughProxy(s) }), e.worker(t, "b", nil)
	first := a.must(t, "acquire", 0)
	a.must(t, "set", 1)
	a.Pause(t)
	second := b.must(t, "acquire", 0)
	newer(t, first, second)
	if r := b.must(t, "get", 0); r.N != 1 {
		t.Errorf("b reads %d, want what a wrote before it was stopped", r.N)
	}
	b.must(t, "set", 2)
	cut()
	a.tell(t, "err", 0)
	a.tell(t, "set", 3)
	a.tell(t, "get", 0)
	a.Resume(t)
	if r := a.hear(t); !r.is("lost") {
		t.Errorf("the first thing that a hears of its lock is %+v, want that it is lost", r)
	}
	refused(t, a, a.hear(t))
	refused(t, a, a.hear(t))
	b.must(t, "release", 0)
	if n := e.count(t); n != 2 {
		t.Errorf("the counter is %d, want 2, which b wrote", n)
	}
}

func TestDatabaseRefusesAHolderThatWasStopped(t *testing.T) {
	t.Parallel()
	stopPastTTL(t, newEnv(t), func() {})
}

func TestDatabaseRefusesAStoppedHolderWithoutRedis(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	stopPastTTL(t, e, e.redis.Proxy.Cut)
}

func TestCheckBeforeAWriteProvesNothing(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	a, b := e.worker(t, "a", brief), e.worker(t, "b", nil)
	first := a.must(t, "acquire", 0)
	if r := a.ask(t, "check, then set", 1); r.Err != "" {
		t.Fatalf("a does not hold: %+v", r)
	}
	a.Pause(t) // checked, and about to write
	newer(t, first, b.must(t, "acquire", 0))
	b.must(t, "set", 2)
	a.tell(t, "go on", 0)
	a.Resume(t)
	refused(t, a, a.hear(t))
	if n := e.count(t); n != 2 {
		t.Errorf("the counter is %d, want 2", n)
	}
}

// onePoll is the longest time that a waiter leaves between two looks.
const onePoll = 500 * time.Millisecond

func TestKilledHolderIsSucceededAfterItsLease(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	const bound = 2 * (lease + onePoll) // waiting for a second lease would take longer
	var took time.Duration
	for n := 1; n <= 3; n++ { // a busy machine may be late once, but not each time
		if took = e.succeedKilled(t, n); took <= bound {
			return
		}
	}
	t.Errorf("b waited for %v at last, a lease and a poll are %v", took, lease+onePoll)
}

// succeedKilled kills a, which has written n, and says how long b waits for the lock.
func (e env) succeedKilled(t *testing.T, n int) time.Duration {
	t.Helper()
	a, b := e.worker(t, "a", brief), e.worker(t, "b", nil)
	first := a.must(t, "acquire", 0)
	a.must(t, "set", n)
	b.tell(t, "acquire", 0)
	a.Kill(t)
	killed := time.Now()
	second := b.hear(t)
	took := time.Since(killed)
	if second.Err != "" {
		t.Fatal(second.Err)
	}
	newer(t, first, second)
	if r := b.must(t, "get", 0); r.N != n {
		t.Errorf("b reads %d, want %d", r.N, n)
	}
	b.must(t, "release", 0)
	return took
}

func TestCountGoesOnAfterRedisWasPaused(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	e := newEnv(t)
	a, b := e.worker(t, "a", brief), e.worker(t, "b", nil)
	first := a.must(t, "acquire", 0)
	a.must(t, "set", 1)
	e.redis.Pause(t)
	if r := a.ask(t, "wait", 0); !r.is("lost") {
		t.Errorf("the context ends with %+v, want *LostError", r)
	}
	b.tell(t, "acquire", 0)
	e.redis.Resume(t)
	second := b.hear(t)
	if second.Err != "" { // Redis answered too late: it is up to the caller to ask again
		second = b.must(t, "acquire", 0)
	}
	newer(t, first, second)
	b.must(t, "set", 3)
	refused(t, a, a.ask(t, "set", 4))
	if n := e.count(t); n != 3 {
		t.Errorf("the counter is %d, want 3", n)
	}
}

// flush has Redis lose everything while a works.
func flush(t *testing.T, e env) {
	t.Helper()
	a, b := e.worker(t, "a", brief), e.worker(t, "b", nil)
	first := a.must(t, "acquire", 0)
	a.must(t, "set", 1)
	e.redis.Do(t, "FLUSHALL")
	second := b.must(t, "acquire", 0)
	newer(t, first, second)
	refused(t, a, a.ask(t, "set", 3))
	if r := b.must(t, "get", 0); r.N != 1 {
		t.Errorf("b reads %d, want 1", r.N)
	}
	b.must(t, "set", 2)
	if r := a.ask(t, "wait", 0); !r.is("lost") {
		t.Errorf("the lock of a ends with %+v, want that it was lost", r)
	}
	b.must(t, "release", 0)
	if n := e.count(t); n != 2 {
		t.Errorf("the counter is %d, want 2", n)
	}
}

func TestRedisThatLostItsDataGoesOn(t *testing.T) {
	t.Parallel()
	flush(t, newEnv(t))
}

// Here the clock of the next client is a day behind the fences in use, so that
// its proposal is below what the store knows: only the floor gets it through.
func TestFloorHealsAfterDataLossWithAClockFarBehind(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	ahead := time.Now().Add(24 * time.Hour).UnixMicro()
	e.redis.Do(t, "SET", "fenced:{"+resource+"}:fence", strconv.FormatInt(ahead, 10))
	flush(t, e)
	rows := e.postgres.Do(t, e.db, "SELECT fence_id FROM fencedstore.fence")
	if len(rows) != 1 || rows[0][0] < strconv.FormatInt(ahead, 10) {
		t.Errorf("the mark is %v, want one above %d: the clock alone got through", rows, ahead)
	}
}

func TestContextEndsBeforeTheLeaseWhenRedisIsUnreachable(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	a := e.worker(t, "a", func(s *setup) {
		e.throughProxy(s)
		s.TTL = 3 * time.Second
		s.RenewEvery = s.TTL * 9 / 10 // none succeeds, so that the end of the lease is known
	})
	for range 5 { // a busy machine may be late once, and not every time
		a.must(t, "acquire", 0)
		e.redis.Proxy.Cut()
		r := a.ask(t, "wait", 0)
		if !r.is("lost") {
			t.Fatalf("the context ends with %+v, want *LostError", r)
		}
		if r.N == 1 {
			return
		}
		e.redis.Proxy.Heal()
	}
	t.Error("the lease ended while the context still stood, five times out of five")
}

// gatedCommit has every commit that adds an entry wait while somebody holds the
// gate, an advisory lock.
const gatedCommit = "CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS " +
	"$$BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END$$;" +
	"CREATE CONSTRAINT TRIGGER gate AFTER INSERT ON entry DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION gate()"

// closeGate returns when a commit waits at the gate, which opens when the
// connection is closed.
func (e env) closeGate(t *testing.T) *pgx.Conn {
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

// countThroughRestarts has two workers count while Postgres is killed in a commit
// and started again: once when the commit is undone by that, and once when it was
// done and nobody has heard.
func countThroughRestarts(t *testing.T, e env) {
	t.Helper()
	const each = 40
	e.postgres.Do(t, e.db, gatedCommit)
	var workers []*worker
	for _, name := range []string{"a", "b"} {
		workers = append(workers, e.worker(t, name, func(s *setup) { s.Postgres = e.postgres.URL(e.db) }))
	}
	orders := 0
	for _, harm := range []func(*testing.T){e.undoCommit, e.loseAnswer, e.undoCommit, e.loseAnswer} {
		for e.count(t)+4*len(workers)*each > orders*len(workers)*each { // they must not run out of work
			orders++
			for _, w := range workers {
				w.tell(t, "count", each)
			}
		}
		unknown := said(workers, isUnknown)
		harm(t)
		before := e.count(t)
		testenv.Eventually(t, patience, "somebody has met an unknown outcome, and they count again", func() bool {
			return said(workers, isUnknown) > unknown && e.count(t) > before
		})
	}
	for _, w := range workers {
		for range orders {
			if r := w.hear(t); r.Err != "" {
				t.Errorf("%s: %s", w.name, r.Err)
			}
		}
	}
	e.counted(t, orders*len(workers)*each)
	unknown, done := said(workers, isUnknown), said(workers, wasDone)
	if done == 0 || done == unknown {
		t.Errorf("%d unknown outcomes, %d of them done: nothing is proven", unknown, done)
	}
}

// counted checks that nothing is missing and nothing is there twice.
func (e env) counted(t *testing.T, want int) {
	t.Helper()
	if got := e.count(t); got != want {
		t.Errorf("the counter is %d, want %d", got, want)
	}
	rows := e.postgres.Do(t, e.db, "SELECT count(*) FROM entry")
	if got, err := strconv.Atoi(rows[0][0]); err != nil || got != want {
		t.Errorf("there are %v entries, want %d", rows, want)
	}
}

// undoCommit kills the server in a commit, and starts it.
func (e env) undoCommit(t *testing.T) {
	t.Helper()
	gate := e.closeGate(t)
	e.postgres.Kill(t)
	_ = gate.Close(t.Context()) // its server is gone
	e.postgres.Start(t)
}

// loseAnswer lets the server end a commit, and kills it when it has and nobody
// knows.
func (e env) loseAnswer(t *testing.T) {
	t.Helper()
	gate := e.closeGate(t)
	e.postgres.Proxy.CutReplies()
	_ = gate.Close(t.Context()) // in any case it is closed
	testenv.Eventually(t, patience, "Postgres has done what it was asked for", func() bool {
		return e.postgres.Do(t, e.db, "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND pid <> pg_backend_pid()")[0][0] == "0"
	})
	e.postgres.Proxy.Reset()
	e.postgres.Proxy.Heal()
	e.postgres.Kill(t)
	e.postgres.Start(t)
}

// said counts how often workers have said something.
func said(workers []*worker, what string) (n int) {
	for _, w := range workers {
		n += strings.Count(w.Output(), what+"\n")
	}
	return n
}

func TestNothingIsLostOrDoubledWhenPostgresIsKilled(t *testing.T) {
	t.Parallel()
	countThroughRestarts(t, newEnvOn(t, testenv.NewRedis(t), testenv.NewPostgres(t)))
}

func TestRecipeForAStaleHolderIsRefused(t *testing.T) {
	t.Parallel()
	server := testenv.SharedPostgres(t)
	db, err := postgres.OpenSQL("pgx", server.DirectURL(testdb.New(t, server)), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = db.Close() }()
	if _, err := db.ExecContext(t.Context(), "CREATE TABLE invoices (amount int)"); err != nil {
		t.Fatal(err)
	}
	billAccounts := func(ctx context.Context) error {
		_, err := db.ExecContext(ctx, "INSERT INTO invoices VALUES (30)")
		return err
	}
	store, err := postgres.NewSQL(db, nil)
	if err != nil {
		t.Fatal(err)
	}
	saved := false
	err = saveAsStaleHolder(t.Context(), store, func(ctx context.Context) error {
		saved = true
		return billAccounts(ctx)
	})
	if !saved || !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("a stale holder got %v, want ErrStale from its write", err)
	}
	var n int
	if err := db.QueryRowContext(t.Context(), "SELECT count(*) FROM invoices").Scan(&n); err != nil || n != 0 {
		t.Errorf("got %d invoices, %v, want none", n, err)
	}

	if _, err := store.Raise(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	err = saveAsStaleHolder(t.Context(), store, func(ctx context.Context) error {
		return billAccounts(fencedstore.WithoutFences(ctx))
	})
	if errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("after Raise, the recipe passes for a job that drops its fence: %v", err)
	}
}

func TestBillAllStopsAsTheGuideSays(t *testing.T) {
	t.Parallel()
	for cause, want := range map[error]int{
		errors.New("bad account"): 3, fencedstore.ErrStale: 1, fencedstore.ErrFenceReused: 1, fencedstore.ErrNotClaimed: 1, fencedstore.ErrUnknownOutcome: 1,
	} {
		calls := 0
		err := billAll(t.Context(), []int64{1, 2, 3}, func(context.Context, int64) error { calls++; return &RepoError{"bill", cause} })
		if !errors.Is(err, cause) || calls != want {
			t.Errorf("got %v after %d calls, want %v after %d", err, calls, cause, want)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if err := billAll(ctx, []int64{1, 2}, func(context.Context, int64) error { cancel(); return nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("an unfinished job got %v, want Canceled", err)
	}
}
