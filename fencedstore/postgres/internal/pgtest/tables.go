package pgtest

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

// UpsertSQL sets the key $1 of the table kv to $2.
const UpsertSQL = "insert into kv values ($1, $2) on conflict (key) do update set value = excluded.value"

// Put sets a key of the table kv to "v".
func Put(ctx context.Context, tx pgx.Tx, key string) error {
	_, err := tx.Exec(ctx, UpsertSQL, []byte(key), []byte("v"))
	return err
}

// Value reads a key of the table kv, "" when it is not there.
func Value(tb testing.TB, pool *pgxpool.Pool, key string) string {
	tb.Helper()
	var v []byte
	err := pool.QueryRow(tb.Context(), "select value from kv where key = $1", []byte(key)).Scan(&v)
	if err != nil && err != pgx.ErrNoRows { //nolint:errorlint // pgx returns it bare
		tb.Fatal(err)
	}
	return string(v)
}

// CreateDeferredTables makes the tables parent and child, whose constraint is checked at commit.
func CreateDeferredTables(tb testing.TB, pool *pgxpool.Pool) {
	tb.Helper()
	_, err := pool.Exec(tb.Context(), "create table parent (id int primary key);"+
		"create table child (id int references parent deferrable initially deferred)")
	if err != nil {
		tb.Fatal(err)
	}
}

// AccountTableSQL makes the table account with the rows 1 and 2.
const AccountTableSQL = "create table account (id int primary key, balance int not null default 0, note text); insert into account values (1, 10), (2, 20)"

// SetUpAccounts returns the table account in row mode, on a database of the test's own.
func SetUpAccounts(tb testing.TB, changes ...func(*pgxpool.Config)) (*postgres.RowTable, *pgxpool.Pool) {
	tb.Helper()
	pool := OpenPool(tb, Database(tb), changes...)
	MustScript(tb, pool, AccountTableSQL)
	if err := postgres.FenceRows(tb.Context(), pool, "account", nil); err != nil {
		tb.Fatal(err)
	}
	return AccountRows(tb, NewStore(tb, pool, nil)), pool
}

// AccountRows returns the RowTable of s for the table account.
func AccountRows(tb testing.TB, s *postgres.Store) *postgres.RowTable {
	tb.Helper()
	rows, err := s.Rows(pgx.Identifier{"account"}, "id")
	if err != nil {
		tb.Fatal(err)
	}
	return rows
}

// Balance returns the values that set the balance of an account to n.
func Balance(n int) map[string]any { return map[string]any{"balance": n} }

// RowCall is one of the calls of a RowTable.
type RowCall func(ctx context.Context, rows *postgres.RowTable, f fencedstore.Fence, id int) (bool, error)

// RowCalls returns every call of a RowTable by name. Those that write set the balance to 77.
func RowCalls() map[string]RowCall {
	return map[string]RowCall{
		"Update": func(ctx context.Context, rows *postgres.RowTable, f fencedstore.Fence, id int) (bool, error) {
			return rows.Update(ctx, f, Balance(77), id)
		},
		"Upsert": func(ctx context.Context, rows *postgres.RowTable, f fencedstore.Fence, id int) (bool, error) {
			return rows.Upsert(ctx, f, Balance(77), id)
		},
		"Delete": func(ctx context.Context, rows *postgres.RowTable, f fencedstore.Fence, id int) (bool, error) {
			return rows.Delete(ctx, f, id)
		},
		"Claim": func(ctx context.Context, rows *postgres.RowTable, f fencedstore.Fence, id int) (bool, error) {
			return true, rows.Claim(ctx, f, id)
		},
	}
}

// JobsTableSQL makes the table jobs.
const JobsTableSQL = `create table jobs (id bigint generated always as identity primary key, attempt bigint not null default 0,
	due timestamptz not null default now(), done_at timestamptz, runs int not null default 0);
	create index on jobs (due) where done_at is null`

// SetUpQueue returns a queue of n due jobs, and a second pool on its database.
func SetUpQueue(tb testing.TB, n int, changes ...func(*pgxpool.Config)) (*postgres.Queue, *pgxpool.Pool) {
	tb.Helper()
	url := Database(tb)
	pool := OpenPool(tb, url)
	Exec(tb, pool, JobsTableSQL)
	if _, err := pool.Exec(tb.Context(), "insert into jobs (due) select now() - interval '1 minute' from generate_series(1, $1)", n); err != nil {
		tb.Fatal(err)
	}
	return NewQueue(tb, OpenPool(tb, url, changes...), nil), pool
}

// NewQueue returns a queue on the table jobs.
func NewQueue(tb testing.TB, db postgres.DB, opts *postgres.QueueOptions) *postgres.Queue {
	tb.Helper()
	q, err := postgres.NewQueue(db, pgx.Identifier{"jobs"}, opts)
	if err != nil {
		tb.Fatal(err)
	}
	return q
}

// TakeJob takes one job, which must be there or become due.
func TakeJob(tb testing.TB, q *postgres.Queue, lease time.Duration) (j postgres.Job) {
	tb.Helper()
	testenv.Eventually(tb, Within, "a job is due", func() bool {
		jobs, err := q.Take(tb.Context(), 1, lease)
		if err != nil {
			tb.Fatal(err)
		}
		if len(jobs) == 1 {
			j = jobs[0]
		}
		return len(jobs) == 1
	})
	return j
}
