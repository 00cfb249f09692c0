package pgtest

import (
	"net/url"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// OpenFunc is [OpenPool] or [OpenPool2].
type OpenFunc func(tb testing.TB, url string, changes ...func(*pgxpool.Config)) *pgxpool.Pool

// EachConstructor runs test in parallel for pgxpool.NewWithConfig and for pgxpool.New2.
func EachConstructor(t *testing.T, test func(t *testing.T, open OpenFunc)) {
	t.Helper()
	for name, open := range map[string]OpenFunc{"NewWithConfig": OpenPool, "New2": OpenPool2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, open)
		})
	}
}

// OpenPool2 is [OpenPool] with pgxpool.New2. The changes edit an empty configuration, of which only
// the fields below are passed on.
func OpenPool2(tb testing.TB, dbURL string, changes ...func(*pgxpool.Config)) *pgxpool.Pool {
	tb.Helper()
	conn := &pgx.ConnConfig{}
	conn.RuntimeParams = map[string]string{}
	config := &pgxpool.Config{ConnConfig: conn, MaxConns: defaultMaxConns}
	for _, change := range changes {
		change(config)
	}

	opts := pgxpool.Options{MaxConns: config.MaxConns, ShouldPing: config.ShouldPing}
	opts.Connection.BuildContextWatcherHandler = conn.BuildContextWatcherHandler
	opts.Connection.DialFunc = conn.DialFunc
	opts.Connection.OnNotice = conn.OnNotice
	opts.Connection.Tracer = conn.Tracer
	if conn.DefaultQueryExecMode != 0 {
		opts.Connection.DefaultQueryExecMode = &conn.DefaultQueryExecMode
	}
	for name, value := range conn.RuntimeParams {
		dbURL += "&" + name + "=" + url.PathEscape(value)
	}
	pool, err := pgxpool.New2(tb.Context(), testdb.Connect2URL(dbURL), opts)
	Must(tb, err)
	tb.Cleanup(func() { ClosePool(tb, pool) })
	return pool
}
