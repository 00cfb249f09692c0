package wrappertest

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	neturl "net/url"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// digest reads all result sets of a query, with their column types.
func digest(ctx context.Context, db *sql.DB, query string) (string, error) {
	rows, err := db.QueryContext(ctx, query)
	if err != nil {
		return "", err
	}
	defer func() { _ = rows.Close() }()
	hash, n := sha256.New(), 0
	for more := true; more; more = rows.NextResultSet() {
		types, _ := rows.ColumnTypes()
		values, dest := make([]any, len(types)), make([]any, len(types))
		for i, c := range types {
			dest[i] = &values[i]
			_, _ = fmt.Fprint(hash, *c)
		}
		for ; rows.Next() && rows.Scan(dest...) == nil; n++ {
			_, _ = fmt.Fprintf(hash, "%q", values)
		}
	}
	return fmt.Sprintf("%d rows, %x", n, hash.Sum(nil)), rows.Err()
}

// series has about 1 KiB a row.
func series(n int) string {
	return fmt.Sprintf("SELECT n, n::text::bytea AS b, 1.5::numeric(4,2) AS d, NULL AS z, lpad(n::text, 1000)::varchar(1000) FROM generate_series(1, %d) n", n)
}

func guardedRowsAreThoseOfTheDriver(w Client) {
	ctx := w.Hold(w.T.Context(), "r", 1)
	w.DB.SetMaxOpenConns(1)
	queries := []string{series(0), series(3), series(2000)}
	if w.Driver.MultipleResultSets {
		queries = append(queries, series(2)+"; SELECT 1", "SELECT 1;"+series(2000)+"; SELECT 1, 2")
	}
	for _, query := range queries {
		want, err := digest(w.T.Context(), w.DB, query)
		check(w.T, err)
		if got, err := digest(ctx, w.DB, query); got != want || err != nil {
			w.T.Errorf("%s: got %s, %v, want %s", query, got, err, want)
		}
	}
}

func queryThatWritesCommitsOrSaysWhyNot(w Client) {
	ctx := w.Hold(w.T.Context(), "r", 1)
	check(w.T, w.Exec(ctx, "ALTER TABLE entry ALTER CONSTRAINT entry_account_fkey DEFERRABLE INITIALLY DEFERRED"))
	for i, n := range []int{1, 2000} {
		_, err := digest(ctx, w.DB, "WITH orphan AS (INSERT INTO entry (account, amount) VALUES (0, 0)) "+series(n))
		if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			w.T.Errorf("%d rows: got %v, want the constraint's error", n, err)
		}
		row := w.DB.QueryRowContext(ctx, "WITH paid AS ("+PayOne+") SELECT lpad FROM ("+series(n)+") s")
		w.WantBalance(int64(99 - i)) // committed before the first row
		check(w.T, row.Scan(new(string)))
		w.WantBalance(int64(99 - i))
	}
}

func fenceInATransactionBegunAsTextIsRefused(w Client) {
	ctx := w.Hold(w.T.Context(), "r", 1)
	conn, err := w.DB.Conn(ctx)
	check(w.T, err)
	defer func() { _ = conn.Close() }()
	h := sqlStatements(conn)
	check(w.T, h.Exec(w.T.Context(), "BEGIN; "+PayOne))
	w.Want("inside", h.Exec(ctx, PayOne), fencedstore.ErrInvalidArgument)
	check(w.T, h.Exec(w.T.Context(), "ROLLBACK"))
	w.Want("after", h.Exec(ctx, PayOne), nil)
	w.WantBalance(99)
}

func driverMigratesAndChecks(w Client) {
	url := testenv.Database(w.T)
	_, store := openWrapped(w.T, w.Driver, url, true)
	for _, err := range []error{store.Check(w.T.Context()), store.Claim(w.T.Context(), fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"})} {
		if !errors.Is(err, fencedpg.ErrSchema) {
			w.T.Errorf("got %v, want ErrSchema", err)
		}
	}
	db, rival := openSQL(w.T, w.Driver, url), make(chan error, 1)
	go func() { rival <- errorOf(migrate.Up(w.T.Context(), db)) }()
	if err := errors.Join(errorOf(migrate.Up(w.T.Context(), db)), <-rival, store.Check(w.T.Context())); err != nil {
		w.T.Error(err)
	}
}

// A Locker sends a claim three times at most, however many idle connections have died.
func claimRecoversFromAPoolOfDeadConnections(direct Client) {
	proxy, url := proxied(direct.T, direct.URL)
	w := Open(direct.T, direct.Driver, url, false)
	conns := make([]*sql.Conn, 6)
	w.DB.SetMaxIdleConns(len(conns))
	for i := range conns {
		var err error
		conns[i], err = w.DB.Conn(direct.T.Context())
		check(w.T, err)
	}
	for _, conn := range conns {
		check(w.T, conn.Close())
	}
	proxy.Reset()
	f := fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}
	if err := w.Store.Claim(direct.T.Context(), f); err != nil {
		w.Want("first claim", err, fencedstore.ErrUnknownOutcome)
	}
	w.Want("second claim", w.Store.Claim(direct.T.Context(), f), nil)
}

func proxied(t *testing.T, database string) (*testenv.Proxy, string) {
	t.Helper()
	u, err := neturl.Parse(database)
	check(t, err)
	proxy, err := testenv.NewProxy(u.Host)
	check(t, err)
	t.Cleanup(func() { _ = proxy.Close() })
	u.Host = proxy.Addr()
	return proxy, u.String()
}
