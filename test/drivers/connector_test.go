package drivers_test

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	neturl "net/url"
	"testing"

	"github.com/jackc/pgx/v5/stdlib"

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

// series has about 1 KiB a row: 2000 rows are more than the connector buffers.
func series(n int) string {
	return fmt.Sprintf("SELECT n, n::text::bytea AS b, 1.5::numeric(4,2) AS d, NULL AS z, lpad(n::text, 1000)::varchar(1000) FROM generate_series(1, %d) n", n)
}

func TestGuardedRowsAreThoseOfTheDriver(t *testing.T) {
	t.Parallel()
	forClients(t, sqlDrivers, func(w wrapped) {
		ctx := w.hold(t.Context(), "r", 1)
		w.db.SetMaxOpenConns(1)
		queries := []string{series(0), series(3), series(2000)}
		if w.client == "postgres" {
			queries = append(queries, series(2)+"; SELECT 1", "SELECT 1;"+series(2000)+"; SELECT 1, 2")
		}
		for _, query := range queries {
			want, err := digest(t.Context(), w.db, query)
			check(w.t, err)
			if got, err := digest(ctx, w.db, query); got != want || err != nil {
				w.t.Errorf("%s: got %s, %v, want %s", query, got, err, want)
			}
		}
	})
}

func TestQueryThatWritesCommitsOrSaysWhyNot(t *testing.T) {
	t.Parallel()
	forClients(t, sqlDrivers, func(w wrapped) {
		ctx := w.hold(t.Context(), "r", 1)
		check(w.t, w.exec(ctx, "ALTER TABLE entry ALTER CONSTRAINT entry_account_fkey DEFERRABLE INITIALLY DEFERRED"))
		for i, n := range []int{1, 2000} {
			_, err := digest(ctx, w.db, "WITH orphan AS (INSERT INTO entry (account, amount) VALUES (0, 0)) "+series(n))
			if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
				w.t.Errorf("%d rows: got %v, want the constraint's error", n, err)
			}
			row := w.db.QueryRowContext(ctx, "WITH paid AS ("+payOne+") SELECT lpad FROM ("+series(n)+") s")
			w.wantBalance(99) // the small result is committed already, the large one not yet
			check(w.t, row.Scan(new(string)))
			w.wantBalance(int64(99 - i))
		}
	})
}

func TestFenceInATransactionBegunAsTextIsRefused(t *testing.T) {
	t.Parallel()
	forClients(t, sqlDrivers, func(w wrapped) {
		ctx := w.hold(t.Context(), "r", 1)
		conn, err := w.db.Conn(ctx)
		check(w.t, err)
		defer func() { _ = conn.Close() }()
		h := sqlStatements(conn)
		check(w.t, h.exec(t.Context(), "BEGIN; "+payOne))
		w.want("inside", h.exec(ctx, payOne), fencedstore.ErrInvalidArgument)
		check(w.t, h.exec(t.Context(), "ROLLBACK"))
		w.want("after", h.exec(ctx, payOne), nil)
		w.wantBalance(99)
	})
}

func TestCopyOfLibpqIsGuarded(t *testing.T) {
	t.Parallel()
	w := wrap(t, "postgres", database(t), false)
	copyIn := func(ctx context.Context) error {
		return inTx(t.Context(), w.db, func(tx *sql.Tx) error {
			stmt, err := tx.PrepareContext(ctx, "COPY account FROM STDIN")
			if err != nil {
				return err
			}
			defer func() { _ = stmt.Close() }()
			return errors.Join(errorOf(stmt.ExecContext(ctx, 8, 1)), errorOf(stmt.ExecContext(ctx)))
		})
	}
	stale, held := w.hold(t.Context(), "r", 1), w.hold(t.Context(), "r", 2)
	w.want("stale", copyIn(stale), fencedstore.ErrStale)
	w.want("held", errors.Join(copyIn(held), w.scan(held, "SELECT id FROM account WHERE id = 8", new(int64))), nil)
}

func TestFeaturesOfTheDriverStayWithinReach(t *testing.T) {
	t.Parallel()
	w := wrap(t, "pgx", database(t), false)
	w.want("a slice as an argument", w.exec(w.hold(t.Context(), "r", 1), "SELECT $1::int8[]", []int64{1}), nil)
	conn, err := w.db.Conn(t.Context())
	check(t, err)
	defer func() { _ = conn.Close() }()
	check(t, conn.Raw(func(raw any) error {
		if outer, ok := raw.(interface{ Unwrap() driver.Conn }); ok {
			if inner, ok := outer.Unwrap().(*stdlib.Conn); ok {
				return inner.Ping(t.Context())
			}
		}
		return fmt.Errorf("%T does not unwrap to pgx's connection", raw)
	}))
}

func TestEveryDriverMigratesAndChecks(t *testing.T) {
	t.Parallel()
	for _, name := range sqlDrivers {
		url := testenv.Database(t)
		_, store := openWrapped(t, name, url, true)
		for _, err := range []error{store.Check(t.Context()), store.Claim(t.Context(), fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"})} {
			if !errors.Is(err, fencedpg.ErrSchema) {
				t.Errorf("%s: got %v, want ErrSchema", name, err)
			}
		}
		db, rival := openSQL(t, name, url), make(chan error, 1)
		go func() { rival <- errorOf(migrate.Up(t.Context(), db)) }()
		if err := errors.Join(errorOf(migrate.Up(t.Context(), db)), <-rival, store.Check(t.Context())); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A Locker sends a claim three times at most, however many idle connections have died.
func TestClaimRecoversFromAPoolOfDeadConnections(t *testing.T) {
	t.Parallel()
	forClients(t, sqlDrivers, func(direct wrapped) {
		proxy, url := proxied(direct.t, direct.url)
		w := wrap(direct.t, direct.client, url, false)
		conns := make([]*sql.Conn, 6)
		w.db.SetMaxIdleConns(len(conns))
		for i := range conns {
			var err error
			conns[i], err = w.db.Conn(t.Context())
			check(w.t, err)
		}
		for _, conn := range conns {
			check(w.t, conn.Close())
		}
		proxy.Reset()
		f := fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}
		if err := w.store.Claim(t.Context(), f); err != nil {
			w.want("first claim", err, fencedstore.ErrUnknownOutcome)
		}
		w.want("second claim", w.store.Claim(t.Context(), f), nil)
	})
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
