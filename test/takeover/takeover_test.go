// Package takeover_test runs a Locker and each store together, with default clients.
package takeover_test

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

func TestMain(m *testing.M) {
	stalledHolderRole.RunIfChild()
	indexerRole.RunIfChild()
	testenv.Main(m)
}

const (
	within = 30 * time.Second
	upsert = "insert into kv values ($1, $2) on conflict (key) do update set value = excluded.value"
)

func open(tb testing.TB, url string) (*postgres.Store, *pgxpool.Pool) {
	tb.Helper()
	pool, err := pgxpool.New(tb.Context(), url)
	must(tb, err)
	tb.Cleanup(pool.Close)
	s, err := postgres.New(pool, nil)
	must(tb, err)
	return s, pool
}

func setUp(tb testing.TB) (*postgres.Store, *pgxpool.Pool) {
	tb.Helper()
	server := testenv.SharedPostgres(tb)
	db := testdb.New(tb, server)
	server.Do(tb, db, "create table kv (key text primary key, value text)")
	return open(tb, server.DirectURL(db))
}

func newLocker(tb testing.TB, addr string, store fencedstore.Claimer, opts fencedlock.Options) *fencedlock.Locker {
	tb.Helper()
	rdb := redis.NewClient(&redis.Options{Addr: addr})
	opts.Stores = []fencedstore.Claimer{store}
	l, err := fencedlock.New(rdb, &opts)
	must(tb, err)
	tb.Cleanup(func() { _, _ = l.Close(), rdb.Close() })
	return l
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func storedValue(tb testing.TB, pool *pgxpool.Pool) (value string) {
	tb.Helper()
	must(tb, pool.QueryRow(tb.Context(), "select value from kv").Scan(&value))
	return value
}

// stalls lists the places in a transaction where a holder can stall. Each key is the session's
// state and wait_event in pg_stat_activity.
var stalls = map[string]func(ctx context.Context, tx pgx.Tx, stall func()) error{
	"idle in transaction/ClientRead": func(_ context.Context, _ pgx.Tx, stall func()) error { stall(); return nil },
	"active/ClientWrite": func(ctx context.Context, tx pgx.Tx, stall func()) error {
		rows, _ := tx.Query(ctx, "select repeat('x', 1000) from generate_series(1, 50000)")
		stall()
		rows.Close()
		return rows.Err()
	},
	"active/ClientRead": func(ctx context.Context, tx pgx.Tx, stall func()) error {
		_, err := tx.CopyFrom(ctx, pgx.Identifier{"kv"}, []string{"key"}, pgx.CopyFromFunc(func() ([]any, error) { stall(); return nil, nil }))
		return err
	},
}

// stallConfig configures stalledHolder. Its field Where selects an entry of the map "stalls".
type stallConfig struct{ Where, Redis, Postgres string }

var stalledHolderRole = testenv.Role[stallConfig]{Name: "holder", Run: stalledHolder}

// stalledHolder is a child process that stalls inside a transaction. It tells the parent, and
// continues when its stdin is closed.
func stalledHolder(t *testing.T, c stallConfig, parent *testenv.Parent) {
	t.Helper()
	s, _ := open(t, c.Postgres)
	opts := fencedlock.Options{TTL: 2 * time.Second}
	if os.Getenv("FENCED_TEST_REAL_TIMEOUTS") != "" {
		opts.TTL = 0
	}
	err := newLocker(t, c.Redis, s, opts).Do(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
		ctx = context.WithoutCancel(ctx)
		return s.InTx(ctx, f, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, upsert, "k", "stale")
			must(t, err)
			return stalls[c.Where](ctx, tx, func() {
				parent.Send("stalled")
				parent.Wait()
			})
		})
	})
	if err == nil {
		t.Error("the stopped holder got no error")
	}
}

func TestSuccessorTakesOverFromAStoppedProcess(t *testing.T) {
	t.Parallel()
	for where := range stalls {
		t.Run(where, func(t *testing.T) {
			t.Parallel()
			s, pool := setUp(t)
			addr := testenv.NewRedis(t).Addr()
			holder := stalledHolderRole.Start(t, stallConfig{where, addr, pool.Config().ConnString()})
			holder.Receive(t, new(string))
			testenv.Eventually(t, within, "the holder stalls", func() (ok bool) {
				const query = "select count(*) = 1 from pg_stat_activity where datname = current_database() and state || '/' || wait_event = $1"
				must(t, pool.QueryRow(t.Context(), query, where).Scan(&ok))
				return ok
			})
			holder.Pause(t)
			stopped := time.Now()
			l := newLocker(t, addr, s, fencedlock.Options{ClaimTimeout: postgres.DefaultIdleTimeout / 2})
			must(t, l.Do(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
				_, err := s.Exec(ctx, f, upsert, "k", "successor")
				return err
			}))
			t.Logf("done %v after the stop", time.Since(stopped).Round(time.Millisecond))
			holder.Resume(t)
			holder.CloseInput()
			err := holder.Wait(t, within)
			if got := storedValue(t, pool); err != nil || got != "successor" {
				t.Errorf("got %q, and from the holder %v; want %q and no error", got, err, "successor")
			}
		})
	}
}

func TestDoManyClaimsInAFewCommits(t *testing.T) {
	t.Parallel()
	pooled, pool := setUp(t)
	conn, err := pgx.Connect(t.Context(), pool.Config().ConnString())
	must(t, err)
	defer func() { _ = conn.Close(t.Context()) }()
	single, err := postgres.New(conn, nil)
	must(t, err)
	var names []string
	for i := range 100 {
		names = append(names, fmt.Sprint(i))
	}
	addr := testenv.NewRedis(t).Addr()
	// A store on a single connection cannot batch its claims, but must still work.
	for _, s := range []*postgres.Store{single, pooled} {
		must(t, newLocker(t, addr, s, fencedlock.Options{}).DoMany(t.Context(), names, nil, func(ctx context.Context, fs []fencedstore.Fence) error {
			return s.InTxMany(ctx, fs, func(pgx.Tx) error { return nil })
		}))
	}
	// Count the pooled store's commits. It ran last, so each row's xmin is one of its transactions.
	var n int
	must(t, pool.QueryRow(t.Context(), "select count(distinct xmin::text) from fencedstore.fence").Scan(&n))
	t.Logf("%d commits", n)
	if n > 10 {
		t.Errorf("100 names took %d commits", n)
	}
}
