// Package dotx_test runs fencedlock.DoTx on Postgres and MySQL, with pgx and database/sql. It covers
// the quick path, which sends the claim with BEGIN, and the ordinary path, which claims first.
package dotx_test

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

func TestMain(m *testing.M) {
	_ = mysqldriver.SetLogger(&mysqldriver.NopLogger{}) // it would log every connection that a test kills
	workerRole.RunIfChild()
	testenv.Main(m)
}

const (
	patience = time.Minute
	tables   = `CREATE TABLE account (id int PRIMARY KEY, balance int NOT NULL);
		INSERT INTO account VALUES (1, 100), (2, 100), (3, 100), (4, 100)`
	deposit   = "UPDATE account SET balance = balance + 1 WHERE id = 1"
	balance   = "SELECT balance FROM account WHERE id = 1"
	duplicate = "INSERT INTO account VALUES (4, 0)" // fails
)

var (
	one     = []string{"account/1"}
	two     = []string{"account/2", "account/1"}
	errWork = errors.New("the work has failed")
	quiet   = slog.New(slog.DiscardHandler)
)

// way selects the database, the SQL driver, and whether DoTx sends its claim with BEGIN (quick) or before it.
type way string

const (
	pgxQuick    way = "pgx"
	pgxOrdinary way = "pgx with ClaimDB"
	sqlQuick    way = "sql on pgx"
	sqlOrdinary way = "sql on pq"
	mysqlPlain  way = "mysql"
	mysqlText   way = "mysql with text" // interpolateParams and multiStatements
)

var (
	postgresWays = []way{pgxQuick, pgxOrdinary, sqlQuick, sqlOrdinary}
	mysqlWays    = []way{mysqlPlain, mysqlText}
	allWays      = slices.Concat(postgresWays, mysqlWays)
	quickWays    = []way{pgxQuick, sqlQuick}
)

func (w way) isMySQL() bool { return slices.Contains(mysqlWays, w) }

func forEach(t *testing.T, ways []way, test func(t *testing.T, w way)) {
	t.Helper()
	t.Parallel()
	for _, w := range ways {
		t.Run(string(w), func(t *testing.T) {
			t.Parallel()
			test(t, w)
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// site is a Redis and a database with four accounts, each with a balance of 100.
type site struct {
	dialect
	redis    *testenv.Redis
	postgres *testenv.Postgres // nil on MySQL
	mysql    *testenv.MySQL    // nil on Postgres
	database string
}

// newSite returns a site on the database server that w uses.
func (w way) newSite(t *testing.T) site {
	t.Helper()
	if w.isMySQL() {
		return newSiteOnMySQL(t, testenv.SharedMySQL(t))
	}
	return newSite(t)
}

// newSite returns a site on Postgres.
func newSite(t *testing.T) site { t.Helper(); return newSiteOn(t, testenv.SharedPostgres(t)) }

func newSiteOn(t *testing.T, server *testenv.Postgres) site {
	t.Helper()
	s := site{dialect: onPostgres, redis: testenv.NewRedis(t), postgres: server, database: testdb.New(t, server)}
	s.query(t, tables)
	return s
}

func newSiteOnMySQL(t *testing.T, server *testenv.MySQL) site {
	t.Helper()
	s := site{dialect: onMySQL, redis: testenv.NewRedis(t), mysql: server, database: server.NewDatabase(t)}
	s.query(t, migrations.UpSQL()+tables)
	return s
}

func (s site) url() string {
	if s.mysql != nil {
		return s.mysql.DirectDSN(s.database)
	}
	return s.postgres.DirectURL(s.database)
}

// query returns the first value of the result, or "".
func (s site) query(t *testing.T, query string) string {
	t.Helper()
	do := s.postgres.Do
	if s.mysql != nil {
		do = s.mysql.Do
	}
	if rows := do(t, s.database, query); len(rows) > 0 {
		return rows[0][0]
	}
	return ""
}

// openBare returns a handle that guards nothing.
func (s site) openBare(t *testing.T) *sql.DB {
	t.Helper()
	driverName := "pgx"
	if s.mysql != nil {
		driverName = "mysql"
	}
	db, err := sql.Open(driverName, s.url())
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// openSQL returns a client on database/sql.
func (s site) openSQL(t *testing.T) *client {
	t.Helper()
	if s.mysql != nil {
		return s.open(t, mysqlPlain, config{})
	}
	return s.open(t, sqlQuick, config{})
}

// protect makes the accounts refuse every write without the lock account/1.
func (s site) protect(t *testing.T) {
	t.Helper()
	if s.mysql != nil {
		must(t, mysql.Protect(t.Context(), s.openBare(t), "account", one[0]))
		return
	}
	s.query(t, "SELECT fencedstore.protect('account', 'account/1')")
}

func (s site) wantBalance(t *testing.T, want string) {
	t.Helper()
	if got := s.query(t, balance); got != want {
		t.Errorf("the balance is %s, want %s", got, want)
	}
}

type config struct {
	url      string
	poolSize int
	mode     pgx.QueryExecMode
	pgx      func(*pgx.ConnConfig) // may be nil
	store    postgres.Options      // MySQL takes only EvictAfter
	lock     fencedlock.Options
}

// client is a Locker with an SQL store. Its methods work on both pgx and database/sql.
type client struct {
	locker *fencedlock.Locker
	store  fencedstore.Claimer
	db     handle // checks the fence in each call's context
	trips  atomic.Int64
	closes []func()

	pgxStore *postgres.Store
	sqlStore sqlStore
	sqlDB    *sql.DB
}

// sqlStore is the SQLStore of either database.
type sqlStore interface {
	fencedstore.Claimer
	fencedstore.TxStore[*sql.Tx]
	WithTxOptions(opts sql.TxOptions) fencedstore.TxStore[*sql.Tx]
}

// open returns a warmed-up client. A store's first DoTx cannot send its claim together with BEGIN,
// so open gets that call out of the way.
func (s site) open(t *testing.T, w way, c config) *client {
	t.Helper()
	if c.url == "" {
		c.url = s.url()
	}
	cl, err := newClient(w, s.redis.DirectAddr(), c)
	must(t, err)
	t.Cleanup(cl.close)
	must(t, cl.doTx(t.Context(), []string{"warm-up"}, func(context.Context, handle) error { return nil }))
	return cl
}

func newClient(w way, redisAddr string, c config) (*client, error) {
	cl := &client{}
	c.store.Logger = quiet
	if err := cl.openStore(w, c); err != nil {
		return nil, err
	}
	rdb := redis.NewClient(&redis.Options{Addr: redisAddr})
	c.lock.Stores, c.lock.Logger = append(c.lock.Stores, cl.store), quiet
	var err error
	cl.locker, err = fencedlock.New(rdb, &c.lock)
	cl.closes = append(cl.closes, func() { _, _ = cl.locker.Close(), rdb.Close() })
	return cl, err
}

func (c *client) openStore(w way, with config) error {
	if w.isMySQL() {
		return c.openMySQL(w, with)
	}
	pool, err := pgxpool.ParseConfig(with.url)
	if err != nil {
		return err
	}
	pool.ConnConfig.DialFunc = c.dial
	pool.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	if with.mode != 0 {
		pool.ConnConfig.DefaultQueryExecMode = with.mode
	}
	if with.pgx != nil {
		with.pgx(pool.ConnConfig)
	}
	if with.poolSize != 0 {
		pool.MaxConns = int32(with.poolSize)
	}
	if w == pgxQuick || w == pgxOrdinary {
		return c.openPgx(w, pool, with.store)
	}
	noPing := stdlib.OptionShouldPing(func(context.Context, stdlib.ShouldPingParams) bool { return false })
	connector, err := postgres.NewConnector(stdlib.GetConnector(*pool.ConnConfig, noPing), nil)
	if w == sqlQuick {
		c.sqlDB = sql.OpenDB(connector)
	} else {
		c.sqlDB, err = postgres.OpenSQL("postgres", with.url, nil)
	}
	if err != nil {
		return err
	}
	c.sqlDB.SetMaxOpenConns(with.poolSize)
	c.closes = append(c.closes, func() { _ = c.sqlDB.Close() })
	c.sqlStore, err = postgres.NewSQL(c.sqlDB, &with.store)
	c.store, c.db = c.sqlStore, sqlHandle{db: c.sqlDB}
	return err
}

func (c *client) openMySQL(w way, with config) (err error) {
	if w == mysqlText {
		with.url += "?interpolateParams=true&multiStatements=true"
	}
	if c.sqlDB, err = mysql.OpenSQL("mysql", with.url, nil); err != nil {
		return err
	}
	c.sqlDB.SetMaxOpenConns(with.poolSize)
	c.closes = append(c.closes, func() { _ = c.sqlDB.Close() })
	c.sqlStore, err = mysql.NewSQL(c.sqlDB, &mysql.Options{EvictAfter: with.store.EvictAfter, Logger: quiet})
	c.store = c.sqlStore
	c.db = sqlHandle{db: c.sqlDB}
	return err
}

func (c *client) openPgx(w way, config *pgxpool.Config, opts postgres.Options) error {
	pool, err := pgxpool.NewWithConfig(context.Background(), config)
	if err != nil {
		return err
	}
	c.closes = append(c.closes, pool.Close)
	if w == pgxOrdinary {
		opts.ClaimDB = pool
	}
	if c.pgxStore, err = postgres.New(pool, &opts); err != nil {
		return err
	}
	c.store, c.db = c.pgxStore, pgxHandle{db: c.pgxStore.RepoWith(nil)}
	return nil
}

func (c *client) close() {
	for _, closeOne := range c.closes {
		closeOne()
	}
}

// dial opens a connection that counts its writes. In pgx, each write is one round trip.
func (c *client) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	return countedConn{conn, &c.trips}, err
}

type countedConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countedConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

type work func(ctx context.Context, tx handle) error

func (c *client) doTx(ctx context.Context, names []string, fn work) error {
	if c.pgxStore != nil {
		return fencedlock.DoTx(ctx, c.locker, c.pgxStore, names, nil, fn.onPgx)
	}
	return fencedlock.DoTx(ctx, c.locker, c.sqlStore, names, nil, fn.onSQL)
}

// doTxWith is doTx on account/1, with the given options.
func (c *client) doTxWith(ctx context.Context, opts sql.TxOptions, fn work) error {
	if c.pgxStore == nil {
		return fencedlock.DoTx(ctx, c.locker, c.sqlStore.WithTxOptions(opts), one, nil, fn.onSQL)
	}
	pgxOpts := pgx.TxOptions{IsoLevel: pgx.TxIsoLevel(levelName(opts.Isolation))}
	if opts.ReadOnly {
		pgxOpts.AccessMode = pgx.ReadOnly
	}
	return fencedlock.DoTx(ctx, c.locker, c.pgxStore.WithTxOptions(pgxOpts), one, nil, fn.onPgx)
}

// do is like doTx, but uses DoMany and a separate transaction.
func (c *client) do(ctx context.Context, names []string, fn work) error {
	return c.locker.DoMany(ctx, names, nil, func(ctx context.Context, fences []fencedstore.Fence) error {
		if c.pgxStore != nil {
			return c.pgxStore.InTxMany(ctx, fences, func(tx pgx.Tx) error { return fn.onPgx(ctx, tx) })
		}
		tx, err := c.sqlDB.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		if err := fn.onSQL(ctx, tx); err != nil {
			return err
		}
		return tx.Commit()
	})
}

func (w work) onPgx(ctx context.Context, tx pgx.Tx) error  { return w(ctx, pgxHandle{tx, tx}) }
func (w work) onSQL(ctx context.Context, tx *sql.Tx) error { return w(ctx, sqlHandle{tx, tx}) }

func statements(queries ...string) work {
	return func(ctx context.Context, tx handle) error {
		for _, query := range queries {
			if err := tx.exec(ctx, query); err != nil {
				return err
			}
		}
		return nil
	}
}

// handle is a transaction or a pool. commit and rollback work only on a transaction.
type handle interface {
	exec(ctx context.Context, query string, args ...any) error
	scan(ctx context.Context, dest any, query string, args ...any) error
	commit(ctx context.Context) error
	rollback(ctx context.Context) error
}

type pgxHandle struct {
	db postgres.DBTX
	tx pgx.Tx
}

func (h pgxHandle) exec(ctx context.Context, query string, args ...any) error {
	_, err := h.db.Exec(ctx, query, args...)
	return err
}

func (h pgxHandle) scan(ctx context.Context, dest any, query string, args ...any) error {
	return h.db.QueryRow(ctx, query, args...).Scan(dest)
}

func (h pgxHandle) commit(ctx context.Context) error   { return h.tx.Commit(ctx) }
func (h pgxHandle) rollback(ctx context.Context) error { return h.tx.Rollback(ctx) }

type sqlHandle struct {
	db interface {
		ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
		QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	}
	tx *sql.Tx
}

func (h sqlHandle) exec(ctx context.Context, query string, args ...any) error {
	_, err := h.db.ExecContext(ctx, query, args...)
	return err
}

func (h sqlHandle) scan(ctx context.Context, dest any, query string, args ...any) error {
	return h.db.QueryRowContext(ctx, query, args...).Scan(dest)
}

func (h sqlHandle) commit(context.Context) error   { return h.tx.Commit() }
func (h sqlHandle) rollback(context.Context) error { return h.tx.Rollback() }

// olderHolder simulates a holder that has lost its lock without noticing. It returns a context with
// the fence of an already released lock.
func (c *client) olderHolder(t *testing.T, name string) context.Context {
	t.Helper()
	lock, err := c.locker.Acquire(t.Context(), name, nil)
	must(t, err)
	must(t, lock.Release(t.Context()))
	return fencedstore.NewContext(t.Context(), lock.Fence())
}

// paused starts a job and blocks it just before its commit. resume lets the job commit, and returns
// its result.
func paused(t *testing.T, call func(context.Context, []string, work) error, names []string, fn work) (resume func() error) {
	t.Helper()
	reached, woken, result := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	go func() {
		result <- call(t.Context(), names, func(ctx context.Context, tx handle) error {
			if err := fn(ctx, tx); err != nil {
				return err
			}
			close(reached)
			select {
			case <-woken:
			case <-t.Context().Done():
			}
			return nil
		})
	}()
	select {
	case <-reached:
	case err := <-result:
		t.Fatalf("the job has ended early: %v", err)
	}
	return func() error {
		close(woken)
		return <-result
	}
}
