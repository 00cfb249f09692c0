package drivers_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/lib/pq"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/wrappertest"
)

// lonePrimary is a Postgres server whose synchronous standby is missing. Commits through url wait
// for that standby forever.
type lonePrimary struct {
	*testenv.Postgres
	url   string
	fence fencedstore.Fence // already claimed
}

func newLonePrimary(t *testing.T) lonePrimary {
	t.Helper()
	server := testenv.NewPrimary(t, "-c", "synchronous_standby_names=absent", "-c", "synchronous_commit=local")
	url := server.DirectURL("postgres")
	check(t, accounts.Prepare(url))
	server.Do(t, "postgres", `CREATE FUNCTION pay(bigint) RETURNS int LANGUAGE sql AS 'UPDATE account SET balance = balance - 1 WHERE id = $1 RETURNING 1';
		CREATE TABLE jobs (id bigserial PRIMARY KEY, attempt bigint NOT NULL DEFAULT 0, due timestamptz NOT NULL DEFAULT now(), done_at timestamptz);
		CREATE TABLE ledger (id int);
		INSERT INTO jobs (attempt) VALUES (0), (1);
		INSERT INTO fencedstore.fence VALUES ('r', 5, sha256('holder'), now())`)
	return lonePrimary{server, url + "&synchronous_commit=on", fencedstore.Fence{Resource: "r", ID: 5, Holder: "holder"}}
}

func (p lonePrimary) isWaiting(t *testing.T) bool {
	t.Helper()
	return len(p.Do(t, "", "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")) > 0
}

// wantUnknown cancels each call while its commit waits for the standby, and expects
// ErrUnknownOutcome.
func (p lonePrimary) wantUnknown(t *testing.T, calls map[string]func(context.Context) error) {
	t.Helper()
	for name, call := range calls {
		ctx, cancel := context.WithCancel(fencedstore.NewContext(t.Context(), p.fence))
		result := make(chan error, 1)
		go func() { result <- call(ctx) }()
		testenv.Eventually(t, time.Minute, name+" returns, or waits for the standby", func() bool {
			return len(result) > 0 || p.isWaiting(t)
		})
		cancel()
		if err := <-result; !errors.Is(err, fencedstore.ErrUnknownOutcome) || !errors.Is(err, context.Canceled) {
			t.Errorf("%s: got %v, want ErrUnknownOutcome and context.Canceled", name, err)
		}
	}
}

func TestCancelledWaitForTheStandbyIsUnknownOnLibpq(t *testing.T) {
	t.Parallel()
	p := newLonePrimary(t)
	db, err := fencedpg.OpenSQL("postgres", p.url, nil)
	check(t, err)
	t.Cleanup(func() { _ = db.Close() })
	store, err := fencedpg.NewSQL(db, nil)
	check(t, err)
	serializable, err := fencedpg.NewSQL(openWrapped(t, "postgres", p.url+"&default_transaction_isolation=serializable"), nil)
	check(t, err)
	exec := func(query string) func(context.Context) error {
		return func(ctx context.Context) error { return errorOf(db.ExecContext(ctx, query)) }
	}
	pay := func(ctx context.Context) func(*sql.Tx) error {
		return func(tx *sql.Tx) error { return errorOf(tx.ExecContext(ctx, wrappertest.PayOne)) }
	}
	p.wantUnknown(t, map[string]func(context.Context) error{
		"claim":              func(ctx context.Context) error { return store.Claim(ctx, p.fence) },
		"serializable claim": func(ctx context.Context) error { return serializable.Claim(ctx, p.fence) },
		"statement":          exec(wrappertest.PayOne),
		"function":           exec("SELECT pay(7)"),
		"function of rows":   exec("SELECT pay(id) FROM account"),
		"prepared":           func(ctx context.Context) error { return wrappertest.PayPrepared(ctx, db) },
		"transaction":        func(ctx context.Context) error { return inTx(ctx, db, pay(ctx)) },
		"late fence":         func(ctx context.Context) error { return inTx(fencedstore.WithoutFences(ctx), db, pay(ctx)) },
		"query": func(ctx context.Context) error {
			return db.QueryRowContext(ctx, wrappertest.PayOne+" RETURNING id").Scan(new(int))
		},
	})
	p.wantUnknown(t, map[string]func(context.Context) error{
		"raise": func(ctx context.Context) error { return errorOf(store.Raise(ctx, 9)) },
	})
}

func TestCancelledWaitForTheStandbyIsUnknownOnPgx(t *testing.T) {
	t.Parallel()
	p := newLonePrimary(t)
	config, err := pgxpool.ParseConfig(p.url)
	check(t, err)
	config.ConnConfig.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: time.Minute}
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	check(t, err)
	t.Cleanup(pool.Close)
	store := newStore(t, pool, nil)
	repo := store.RepoWith(nil)
	queue, err := fencedpg.NewQueue(pool, pgx.Identifier{"jobs"}, nil)
	check(t, err)
	pay := func(ctx context.Context) func(pgx.Tx) error {
		return func(tx pgx.Tx) error { return errorOf(tx.Exec(ctx, wrappertest.PayOne)) }
	}
	p.wantUnknown(t, map[string]func(context.Context) error{
		"claim":     func(ctx context.Context) error { return store.Claim(ctx, p.fence) },
		"statement": func(ctx context.Context) error { return errorOf(repo.Exec(ctx, wrappertest.PayOne+" AND $1", true)) },
		"function": func(ctx context.Context) error {
			return repo.QueryRow(ctx, "SELECT pay(id) FROM account").Scan(new(int))
		},
		"query": func(ctx context.Context) error {
			return repo.QueryRow(ctx, wrappertest.PayOne+" RETURNING id").Scan(new(int))
		},
		"transaction": func(ctx context.Context) error { return pgx.BeginFunc(ctx, repo, pay(ctx)) },
		"InTx":        func(ctx context.Context) error { return store.InTx(ctx, p.fence, pay(ctx)) },
		"RunOnce":     func(ctx context.Context) error { return errorOf(fencedpg.RunOnce(ctx, pool, "key", pay(ctx))) },
		"Take":        func(ctx context.Context) error { return errorOf(queue.Take(ctx, 1, time.Minute)) },
		"Finish":      func(ctx context.Context) error { return queue.Finish(ctx, fencedpg.Job{ID: 2, Attempt: 1}, nil) },
		"Protect":     func(ctx context.Context) error { return fencedpg.Protect(ctx, pool, "ledger", "r", nil) },
	})
}

// cancelsAfterCommit ends a context as soon as the driver has committed.
type cancelsAfterCommit struct {
	driver.Connector
	cancel context.CancelFunc
}

type libpqConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
}

func (c *cancelsAfterCommit) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	inner, _ := conn.(libpqConn)
	return cancellingConn{inner, c}, err
}

type cancellingConn struct {
	libpqConn
	connector *cancelsAfterCommit
}

func (c cancellingConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	tx, err := c.libpqConn.BeginTx(ctx, opts)
	return cancellingTx{tx, c.connector.cancel, ctx.Done()}, err
}

type cancellingTx struct {
	driver.Tx
	cancel     context.CancelFunc
	graceEnded <-chan struct{}
}

func (t cancellingTx) Commit() error {
	err := t.Tx.Commit()
	t.cancel()
	<-t.graceEnded
	return err
}

func TestLateCommitKeepsItsResultIfItCannotHaveLostAWrite(t *testing.T) {
	t.Parallel()
	url := database(t)
	f := claimed(t, newStore(t, openPool(t, url), nil), 5)
	inner, err := pq.NewConnector(url)
	check(t, err)
	late := &cancelsAfterCommit{Connector: inner}
	connector, err := fencedpg.NewConnector(late, nil)
	check(t, err)
	db := sql.OpenDB(connector)
	t.Cleanup(func() { _ = db.Close() })
	newContext := func() (ctx context.Context) {
		ctx, late.cancel = context.WithCancel(fencedstore.NewContext(t.Context(), f))
		return ctx
	}

	for query, want := range map[string]error{
		wrappertest.ReadBalance:                           nil,
		"SELECT count(*) FROM account WHERE id IN (7, 8)": nil,
		wrappertest.PayOne:                                fencedstore.ErrUnknownOutcome,
	} {
		if err := errorOf(db.ExecContext(newContext(), query)); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", query, err, want)
		}
	}
	unfenced := fencedstore.WithoutFences(newContext())
	err = inTx(unfenced, db, func(tx *sql.Tx) error { return errorOf(tx.ExecContext(unfenced, wrappertest.PayOne)) })
	if err != nil {
		t.Errorf("a transaction without a fence: got %v, want the driver's nil", err)
	}
}

// pgdriver keeps waiting for the standby after the context is canceled. If the commit then
// succeeds, the caller must get no error.
func TestLateCommitOfPgdriverIsASuccess(t *testing.T) {
	t.Parallel()
	p := newLonePrimary(t)
	db, err := fencedpg.OpenSQL("pg", p.url, nil)
	check(t, err)
	t.Cleanup(func() { _ = db.Close() })
	ctx, cancel := context.WithCancel(fencedstore.NewContext(t.Context(), p.fence))
	defer cancel()
	result := make(chan error, 1)
	go func() {
		result <- inTx(ctx, db, func(tx *sql.Tx) error { return errorOf(tx.ExecContext(ctx, wrappertest.PayOne)) })
	}()
	testenv.Eventually(t, time.Minute, "the commit waits for the standby", func() bool { return p.isWaiting(t) })
	cancel()
	if !p.isWaiting(t) {
		t.Error("the commit no longer waits for the standby")
	}
	// Release the commit, as the standby's reply would.
	p.Do(t, "", "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
	check(t, <-result)
}

// The batch has committed when SendBatch returns, so a later cancellation must not fail Close.
func TestBatchMayBeClosedAfterItsContextHasEnded(t *testing.T) {
	t.Parallel()
	store := newStore(t, openPool(t, database(t)), nil)
	ctx, cancel := context.WithCancel(fencedstore.NewContext(t.Context(), claimed(t, store, 5)))
	defer cancel()
	batch := &pgx.Batch{}
	batch.Queue(wrappertest.PayOne)
	results := store.RepoWith(nil).SendBatch(ctx, batch)
	check(t, errorOf(results.Exec()))
	cancel()
	check(t, results.Close())
}
