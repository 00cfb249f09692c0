package postgres_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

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

// stalls are the places in a transaction where a holder is stopped, by the server's wait event.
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

// stalledHolder is the child process. It stalls until its standard input is closed.
func stalledHolder(t *testing.T, where, redisAddr, url string) {
	t.Helper()
	s, opts := newStore(t, openPool(t, url), nil), fencedlock.Options{TTL: 2 * time.Second}
	if os.Getenv("FENCED_TEST_REAL_TIMEOUTS") != "" {
		opts.TTL = 0
	}
	err := newLocker(t, redisAddr, s, opts).Do(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
		ctx = context.WithoutCancel(ctx)
		return s.InTx(ctx, f, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, upsert, []byte("k"), []byte("stale"))
			must(t, err)
			return stalls[where](ctx, tx, func() {
				_, _ = fmt.Fprintln(os.Stdout, "stalled")
				_, _ = io.Copy(io.Discard, os.Stdin)
			})
		})
	})
	if err == nil {
		t.Error("the stopped holder got no error")
	}
}

func TestSuccessorTakesOverFromAStoppedProcess(t *testing.T) {
	t.Parallel()
	if args := strings.Split(os.Getenv("FENCED_TEST_STALL"), "\n"); len(args) == 3 {
		stalledHolder(t, args[0], args[1], args[2])
		return
	}
	self := "-test.run=^" + t.Name() + "$"
	for where := range stalls {
		t.Run(where, func(t *testing.T) {
			t.Parallel()
			s, pool := setUp(t)
			addr := testenv.NewRedis(t).Addr()
			cmd := exec.CommandContext(t.Context(), os.Args[0], self)
			cmd.Env = append(os.Environ(), "FENCED_TEST_STALL="+where+"\n"+addr+"\n"+pool.Config().ConnString())
			stdin, wake := testenv.Pipe(t)
			cmd.Stdin = stdin
			holder := testenv.Start(t, cmd)
			testenv.Eventually(t, within, "the holder stalls", func() (ok bool) {
				const query = "select count(*) = 1 from pg_stat_activity where datname = current_database() and state || '/' || wait_event = $1"
				must(t, pool.QueryRow(t.Context(), query, where).Scan(&ok))
				return ok && strings.Contains(holder.Output(), "stalled")
			})
			holder.Pause(t)
			stopped := time.Now()
			l := newLocker(t, addr, s, fencedlock.Options{ClaimTimeout: postgres.DefaultIdleTimeout / 2})
			must(t, l.Do(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
				return errorOf(s.Exec(ctx, f, upsert, []byte("k"), []byte("successor")))
			}))
			t.Logf("done %v after the stop", time.Since(stopped).Round(time.Millisecond))
			holder.Resume(t)
			must(t, wake.Close())
			if err, got := holder.Wait(t, within), value(t, pool, "k"); err != nil || got != "successor" {
				t.Errorf("got %q, and from the holder %v\n%s", got, err, holder.Output())
			}
		})
	}
}
