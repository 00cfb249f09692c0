package pgtest

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/internal/testenv"
)

// CountWaiting counts the sessions that wait for a lock of any kind.
func CountWaiting(tb testing.TB, pool *pgxpool.Pool) (n int) {
	tb.Helper()
	const query = "select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'"
	if err := pool.QueryRow(tb.Context(), query).Scan(&n); err != nil {
		tb.Fatal(err)
	}
	return n
}

// UntilWaiting returns once a session waits for a lock of any kind.
func UntilWaiting(tb testing.TB, pool *pgxpool.Pool) {
	tb.Helper()
	testenv.Eventually(tb, Within, "a session waits for the lock", func() bool { return CountWaiting(tb, pool) > 0 })
}

// CountLocks counts the locks of resources that sessions have, or wait for.
func CountLocks(tb testing.TB, pool *pgxpool.Pool, granted bool) (n int) {
	tb.Helper()
	const query = "select count(*) from pg_locks where locktype = 'advisory' and classid = 1179538243 and granted = $1" +
		" and database = (select oid from pg_database where datname = current_database())"
	if err := pool.QueryRow(tb.Context(), query, granted).Scan(&n); err != nil {
		tb.Fatal(err)
	}
	return n
}

// UntilQueued returns once exactly n sessions wait for locks of resources.
func UntilQueued(tb testing.TB, pool *pgxpool.Pool, n int) {
	tb.Helper()
	testenv.Eventually(tb, Within, "all wait for a lock", func() bool { return CountLocks(tb, pool, false) == n })
}

// Twins are two resources with one lock, for the hash of their names is equal: who
// claims one waits for guards of the other, and leaves its mark alone.
type Twins [2]string

// FindTwins returns n pairs of names with the same hash.
func FindTwins(tb testing.TB, pool *pgxpool.Pool, n int) []Twins {
	tb.Helper()
	const query = "select min(i::text), max(i::text) from generate_series(1, 300000) i group by hashtext(i::text) having count(*) > 1 limit $1"
	rows, _ := pool.Query(tb.Context(), query, n)
	found, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (t Twins, err error) { return t, row.Scan(&t[0], &t[1]) })
	if err != nil || len(found) < n {
		tb.Fatalf("%d pairs of names with the same hash, want %d (%v)", len(found), n, err)
	}
	return found
}

// PID returns the process ID of the session of tx.
func PID(tx pgx.Tx) int32 { return int32(tx.Conn().PgConn().PID()) } //nolint:gosec // as the server counts
