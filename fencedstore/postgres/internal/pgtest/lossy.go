package pgtest

import (
	"net/url"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

const lossyName = "lossy"

// LossyStore is a Store behind a proxy that can lose an answer.
type LossyStore struct {
	*postgres.Store
	Pool      *pgxpool.Pool // the Store's, of one connection
	LoseReply func()        // see [NewLossyProxy]
}

// OpenLossy returns a connected Store on which each call is a single request.
func OpenLossy(tb testing.TB, dbURL string) *LossyStore {
	tb.Helper()
	proxyURL, loseReply := NewLossyProxy(tb, dbURL)
	pool := OpenPool(tb, proxyURL, ExecMode(pgx.QueryExecModeExec), LossyPool)
	s := NewStore(tb, pool, nil)
	// A fixed holder, because a test may open several on one database.
	f := fencedstore.Fence{Resource: "warm-up", ID: 1, Holder: "warm-up"}
	Must(tb, s.Claim(tb.Context(), f))
	Must(tb, ErrorOf(s.Exec(tb.Context(), f, "select 1")))
	return &LossyStore{Store: s, Pool: pool, LoseReply: loseReply}
}

// LossyPool configures a pool on the URL from [NewLossyProxy].
func LossyPool(c *pgxpool.Config) {
	c.MaxConns = 1
	c.ConnConfig.RuntimeParams["application_name"] = lossyName
	NoPing(c)
}

// NewLossyProxy puts a proxy before a database. After the first call of loseReply, the next
// request takes effect and its answer is lost: the proxy holds the answer back until the
// server has finished, and then breaks the connection. The pool needs [LossyPool].
func NewLossyProxy(tb testing.TB, dbURL string) (proxyURL string, loseReply func()) {
	tb.Helper()
	u, err := url.Parse(dbURL)
	if err != nil {
		tb.Fatal(err)
	}
	proxy, err := testenv.NewProxy(u.Host)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = proxy.Close() })
	u.Host = proxy.Addr()
	return u.String(), sync.OnceFunc(func() { dropNextReply(tb, dbURL, proxy) })
}

func dropNextReply(tb testing.TB, dbURL string, proxy *testenv.Proxy) {
	tb.Helper()
	db := OpenSQL(tb, dbURL)
	var now string
	if err := db.QueryRowContext(tb.Context(), "select clock_timestamp()::text").Scan(&now); err != nil {
		tb.Error(err)
	}
	proxy.CutReplies()
	go func() {
		defer proxy.Heal()
		defer proxy.Reset()
		for done := false; !done; { // until the test ends at the latest
			err := db.QueryRowContext(tb.Context(), "select exists (select from pg_stat_activity where datname = current_database()"+
				" and application_name = $1 and state = 'idle' and query_start > $2::timestamptz)", lossyName, now).Scan(&done)
			done = done || err != nil
		}
	}()
}
