package dotx_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// pair is a site whose Postgres has a synchronous standby.
type pair struct {
	site
	standby *testenv.Standby
	stalled *atomic.Bool
}

func newPair(t *testing.T) pair {
	t.Helper()
	s := site{dialect: onPostgres, redis: testenv.NewRedis(t), postgres: testenv.NewPrimary(t, "-c", "autovacuum=off"), database: "postgres"}
	testdb.Migrate(t, s.url())
	s.query(t, tables)
	standby := testenv.NewStandby(t, s.postgres)
	s.query(t, "ALTER SYSTEM SET synchronous_standby_names = 'standby'")
	s.query(t, "SELECT pg_reload_conf()")
	testenv.Eventually(t, patience, "the standby is synchronous", func() bool {
		return s.query(t, "SELECT sync_state FROM pg_stat_replication") == "sync"
	})
	return pair{s, standby, new(atomic.Bool)}
}

// stall cuts the network link to the standby, so that commits block.
func (p pair) stall() {
	p.standby.Link.Cut()
	p.stalled.Store(true)
}

// resume reconnects the standby, and waits until the blocked commits finish.
func (p pair) resume(t *testing.T) {
	t.Helper()
	p.stalled.Store(false)
	p.standby.Link.Heal()
	p.awaitStuckCommits(t, "0")
}

func (s site) awaitStuckCommits(t *testing.T, count string) {
	t.Helper()
	testenv.Eventually(t, patience, count+" commits wait for the standby", func() bool {
		return s.query(t, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") == count
	})
}

// cancelWhenStuck runs call, and cancels its context once a commit blocks on the stalled standby.
// It returns call's error, even if no commit blocked.
func (p pair) cancelWhenStuck(t *testing.T, call func(context.Context) error) error {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- call(ctx) }()
	testenv.Eventually(t, patience, "the call returns, or waits for the standby", func() bool {
		stuck := p.stalled.Load() && p.query(t, "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'") != ""
		return stuck || len(result) > 0
	})
	cancel()
	err := <-result
	testenv.Eventually(t, patience, "the abandoned commits end", func() bool {
		return p.query(t, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") == ""
	})
	return err
}

// sendCancelRequests makes pgx send Postgres a cancel request when a context ends, as lib/pq does.
func sendCancelRequests(c *pgx.ConnConfig) {
	c.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: patience}
	}
}

// call is either client.do or client.doTx.
type call func(ctx context.Context, names []string, fn work) error

// forEachCall runs test with Do, with DoTx on one lock, and with DoTx on two. It reconnects the
// standby after each run.
func (p pair) forEachCall(t *testing.T, c *client, test func(t *testing.T, call call, names []string)) {
	t.Helper()
	for _, run := range []struct {
		name  string
		call  call
		names []string
	}{{"Do", c.do, one}, {"DoTx", c.doTx, one}, {"DoTx of two", c.doTx, two}} {
		t.Run(run.name, func(t *testing.T) {
			defer p.resume(t)
			test(t, run.call, run.names)
		})
	}
}

func TestStalledStandby(t *testing.T) {
	forEach(t, postgresWays, func(t *testing.T, w way) {
		t.Helper()
		p := newPair(t)
		t.Run("a repeated job waits", func(t *testing.T) { p.repeatedJobWaits(t, w) })
		t.Run("a cancelled commit is unknown", func(t *testing.T) { p.cancelledCommitIsUnknown(t, w) })
		t.Run("a cancelled claim fails", func(t *testing.T) { p.cancelledClaimFails(t, w) })
		// This subtest needs all claims in one batch, because it expects exactly one blocked
		// commit.
		if slices.Contains(quickWays, w) {
			t.Run("a claim that an operator cancels is repeated", func(t *testing.T) { p.claimIsRepeatedAfterAnOperator(t, w) })
		}
	})
}

// repeatedJobWaits retries a job whose first commit has not reached the standby. The retry must
// wait for the standby too, even though it writes no row.
func (p pair) repeatedJobWaits(t *testing.T, w way) {
	t.Helper()
	p.forEachCall(t, p.open(t, w, config{}), func(t *testing.T, call call, names []string) {
		t.Helper()
		p.query(t, "DELETE FROM account WHERE id = 5")
		job := func(ctx context.Context) error {
			return call(ctx, names, func(ctx context.Context, tx handle) error {
				p.stall()
				return tx.exec(ctx, "INSERT INTO account VALUES (5, 0) ON CONFLICT DO NOTHING")
			})
		}
		if err := p.cancelWhenStuck(t, job); !errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Fatalf("the first call: got %v, want ErrUnknownOutcome", err)
		}
		// The retry inserts nothing, so only the commit of its claim can make it wait.
		if err := p.cancelWhenStuck(t, job); !errors.Is(err, context.Canceled) {
			t.Errorf("the second call: got %v, want a wait until context.Canceled", err)
		}
		p.resume(t)
		must(t, call(t.Context(), names, statements(balance)))
	})
}

func (p pair) cancelledCommitIsUnknown(t *testing.T, w way) {
	t.Helper()
	p.forEachCall(t, p.open(t, w, config{pgx: sendCancelRequests}), func(t *testing.T, call call, names []string) {
		t.Helper()
		err := p.cancelWhenStuck(t, func(ctx context.Context) error {
			return call(ctx, names, func(ctx context.Context, tx handle) error {
				p.stall()
				return tx.exec(ctx, deposit)
			})
		})
		if !errors.Is(err, fencedstore.ErrUnknownOutcome) || !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want ErrUnknownOutcome and context.Canceled", err)
		}
	})
}

func (p pair) cancelledClaimFails(t *testing.T, w way) {
	t.Helper()
	patient := p.open(t, w, config{pgx: sendCancelRequests})
	p.forEachCall(t, patient, func(t *testing.T, call call, names []string) {
		t.Helper()
		p.stall()
		err := p.cancelWhenStuck(t, func(ctx context.Context) error { return call(ctx, names, mustNotRun(t)) })
		if !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
	})
	err := p.cancelWhenStuck(t, func(ctx context.Context) error {
		p.stall()
		return patient.doTx(ctx, one, mustNotRun(t))
	})
	if errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("DoTx: got %v, want no unknown outcome of a claim", err)
	}

	hasty, err := newClient(w, p.redis.DirectAddr(), config{
		url: p.url(), pgx: sendCancelRequests, lock: fencedlock.Options{ClaimTimeout: 300 * time.Millisecond},
	})
	must(t, err)
	defer hasty.close()
	defer p.resume(t)
	if err := hasty.do(t.Context(), one, mustNotRun(t)); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("after ClaimTimeout: got %v, want context.DeadlineExceeded", err)
	}
}

func mustNotRun(t *testing.T) work {
	t.Helper()
	return func(context.Context, handle) error {
		t.Error("the function was called, although the standby lacks the claim")
		return nil
	}
}

func (p pair) claimIsRepeatedAfterAnOperator(t *testing.T, w way) {
	t.Helper()
	p.forEachCall(t, p.open(t, w, config{pgx: postgres.WatchReplication}), func(t *testing.T, call call, names []string) {
		t.Helper()
		const stuck = " FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
		p.stall()
		started := make(chan struct{}, 1)
		result := make(chan error, 1)
		go func() {
			result <- call(t.Context(), names, func(context.Context, handle) error {
				started <- struct{}{}
				return nil
			})
		}()
		p.awaitStuckCommits(t, "1")
		cancelled := p.query(t, "SELECT backend_xid, pg_cancel_backend(pid)"+stuck)
		testenv.Eventually(t, patience, "the function starts, or another claim waits", func() bool {
			xid := p.query(t, "SELECT backend_xid"+stuck)
			return len(started) > 0 || (xid != "" && xid != cancelled)
		})
		if len(started) > 0 {
			t.Error("the function was called, although the standby lacks the claim")
		}
		p.resume(t)
		must(t, <-result)
	})
}
