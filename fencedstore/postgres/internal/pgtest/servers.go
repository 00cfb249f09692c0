package pgtest

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/internal/testenv"
)

// NewPooler returns a database behind PgBouncer in transaction mode, whose sessions go
// round: every transaction gets the session that has been free for longest.
func NewPooler(tb testing.TB, size int, settings ...string) (bouncer *testenv.PgBouncer, direct string) {
	tb.Helper()
	direct = Database(tb)
	settings = append(settings, "server_round_robin = 1", fmt.Sprintf("default_pool_size = %d", size))
	return testenv.NewPgBouncer(tb, direct, settings...), direct
}

// NewLazyServer starts a server whose log nobody flushes but a commit that waits for it.
func NewLazyServer(tb testing.TB) *testenv.Postgres {
	tb.Helper()
	pg := testenv.NewPostgres(tb, "-c", "wal_writer_delay=10s", "-c", "synchronous_commit=off")
	Migrate(tb, pg.DirectURL("postgres"))
	pg.Do(tb, "postgres", "create table naive (resource text primary key, fence_id bigint)")
	pg.Do(tb, "postgres", "insert into naive values ('r', 4)")
	return pg
}

// NewSynchronousServer starts a server that waits for a standby where a session
// asks for it. There is none yet.
func NewSynchronousServer(tb testing.TB) *testenv.Postgres {
	tb.Helper()
	pg := testenv.NewPrimary(tb, "-c", "synchronous_standby_names=standby", "-c", "synchronous_commit=local")
	Migrate(tb, pg.DirectURL("postgres"))
	return pg
}

// CancelStandbyWait starts call, cancels its commit's wait for the standby, and returns
// what it returns.
func CancelStandbyWait(tb testing.TB, look *pgxpool.Pool, call func() error) error {
	tb.Helper()
	done := make(chan error, 1)
	go func() { done <- call() }()
	UntilStandbyWaits(tb, look, 1)
	Exec(tb, look, "select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'")
	return <-done
}

// UntilStandbyWaits waits until n sessions wait for the standby.
func UntilStandbyWaits(tb testing.TB, look *pgxpool.Pool, n int) {
	tb.Helper()
	testenv.Eventually(tb, Within, "a commit waits for the standby", func() bool {
		var got int
		err := look.QueryRow(tb.Context(), "select count(*) from pg_stat_activity where wait_event = 'SyncRep'").Scan(&got)
		if err != nil {
			tb.Fatal(err)
		}
		return got == n
	})
}
