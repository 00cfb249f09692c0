package costs_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/uptrace/bun/driver/pgdriver"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

var postgresQueries = queries{
	read:  "SELECT balance FROM account WHERE id = $1",
	write: "UPDATE account SET balance = $1 WHERE id = $2",
}

// recordCommits installs triggers that record each write transaction that waits for the disk. The
// triggers are deferred, so they see the value of synchronous_commit at commit time.
//
// Postgres' own statistics are no substitute: they lag, and include background flushes.
const recordCommits = `
CREATE TABLE flushed (xid bigint PRIMARY KEY);
CREATE FUNCTION record_commit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	IF current_setting('synchronous_commit') <> 'off' THEN
		INSERT INTO public.flushed VALUES (txid_current()) ON CONFLICT DO NOTHING;
	END IF;
	RETURN NULL;
END $$;
DO $$
DECLARE t record;
BEGIN
	FOR t IN SELECT * FROM pg_tables WHERE schemaname = 'fencedstore' OR tablename = 'account' LOOP
		EXECUTE format('CREATE CONSTRAINT TRIGGER record_commit AFTER INSERT OR UPDATE OR DELETE ON %I.%I
			INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION record_commit()', t.schemaname, t.tablename);
	END LOOP;
END $$`

func newPostgres(t *testing.T) *site {
	t.Helper()
	return newPostgresOn(t, testenv.SharedPostgres(t))
}

func newSynchronousPostgres(t *testing.T) *site {
	t.Helper()
	primary := testenv.NewPrimary(t, "-c", "synchronous_standby_names=standby")
	testenv.NewStandby(t, primary)
	return newPostgresOn(t, primary)
}

func newPostgresOn(t *testing.T, server *testenv.Postgres) *site {
	t.Helper()
	database := testdb.New(t, server)
	for _, statement := range []string{createTable, insertRow, recordCommits} {
		server.Do(t, database, statement)
	}
	s := &site{redis: testenv.NewRedis(t), address: server.DirectURL(database)}
	observer, err := sql.Open("pgx", s.address)
	must(t, err)
	t.Cleanup(func() { _ = observer.Close() })
	s.commits = func(t *testing.T) (n int64) {
		t.Helper()
		must(t, observer.QueryRowContext(t.Context(), "SELECT count(*) FROM flushed").Scan(&n))
		return n
	}
	return s
}

func (s *site) openPool(t *testing.T, url string) *client {
	t.Helper()
	config, err := pgxpool.ParseConfig(url)
	must(t, err)
	config.ConnConfig.DialFunc = s.dialer.DialContext
	config.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	must(t, err)
	t.Cleanup(pool.Close)
	store, err := postgres.New(pool, nil)
	must(t, err)
	c := s.newClient(t, store)
	c.pgxStore = store
	c.bare = pgxJobs(pool)
	c.guarded = pgxJobs(store.RepoWith(nil))
	c.doTx = func(names ...string) job {
		return func(ctx context.Context) error {
			return fencedlock.DoTx(ctx, c.locker, store, names, nil, func(ctx context.Context, tx pgx.Tx) error {
				return pgxDeposit(ctx, tx)
			})
		}
	}
	return c
}

// pgxHandle is a *pgxpool.Pool, or fenced's wrapper around one.
type pgxHandle interface {
	postgres.DBTX
	Begin(ctx context.Context) (pgx.Tx, error)
}

func pgxJobs(db pgxHandle) jobs {
	return jobs{
		statements: func(ctx context.Context) error { return pgxDeposit(ctx, db) },
		transaction: func(ctx context.Context) error {
			return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return pgxDeposit(ctx, tx) })
		},
	}
}

func pgxDeposit(ctx context.Context, db postgres.DBTX) error {
	var balance int
	if err := db.QueryRow(ctx, postgresQueries.read, 1).Scan(&balance); err != nil {
		return err
	}
	_, err := db.Exec(ctx, postgresQueries.write, balance+1, 1)
	return err
}

func (s *site) openSQL(t *testing.T, inner driver.Connector) *client {
	t.Helper()
	connector, err := postgres.NewConnector(inner, nil)
	must(t, err)
	db := openDB(t, connector)
	store := newPostgresStore(t, db)
	c := s.newClient(t, store)
	c.db = db
	c.bare = postgresQueries.jobs(openDB(t, inner))
	c.guarded = postgresQueries.jobs(db)
	c.useDoTx(store, postgresQueries)
	return c
}

func newPostgresStore(t *testing.T, db *sql.DB) *postgres.SQLStore {
	t.Helper()
	store, err := postgres.NewSQL(db, nil)
	must(t, err)
	return store
}

func (s *site) pgx(t *testing.T, url string) driver.Connector {
	t.Helper()
	config, err := pgx.ParseConfig(url)
	must(t, err)
	config.DialFunc = s.dialer.DialContext
	noPing := stdlib.OptionShouldPing(func(context.Context, stdlib.ShouldPingParams) bool { return false })
	return stdlib.GetConnector(*config, noPing)
}

func (s *site) pq(t *testing.T, url string) driver.Connector {
	t.Helper()
	connector, err := pq.NewConnector(url)
	must(t, err)
	connector.Dialer(&s.dialer)
	return connector
}

func (s *site) pgdriver() driver.Connector {
	connector := pgdriver.NewConnector(pgdriver.WithDSN(s.address))
	connector.Config().Dialer = s.dialer.DialContext
	return connector
}

// tracer wraps pgx's connections and so hides their concrete type, as otelsql does.
type tracer struct{ driver.Connector }

func (c tracer) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	inner, _ := conn.(contextConn)
	return tracedConn{inner}, nil
}

type tracedConn struct{ contextConn }

type contextConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
	driver.NamedValueChecker
	driver.SessionResetter
}
