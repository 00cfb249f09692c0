package costs_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"log/slog"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	resource    = "account/1"
	createTable = "CREATE TABLE account (id int PRIMARY KEY, balance int NOT NULL)"
	insertRow   = "INSERT INTO account VALUES (1, 0)"
)

// site is a Redis server and a database with one account. All clients of a site share its counts of
// round trips and commits, so run one client at a time.
type site struct {
	redis   *testenv.Redis
	address string // the database's URL or DSN
	dialer  countingDialer
	commits func(*testing.T) int64
}

type job func(ctx context.Context) error

// jobs holds two ways to increment the balance: with separate statements, and in a transaction.
type jobs struct{ statements, transaction job }

// client is a Locker with one store, and the jobs to measure on that store's database driver.
type client struct {
	site        *site
	redisDialer countingDialer
	locker      *fencedlock.Locker
	pgxStore    *postgres.Store // nil on database/sql
	db          *sql.DB         // fenced's wrapper; nil on a pgx pool

	bare    jobs // the baseline, which bypasses fenced's wrapper
	guarded jobs
	doTx    func(names ...string) job
}

func (s *site) newClient(t *testing.T, store fencedstore.Claimer) *client {
	t.Helper()
	c := &client{site: s}
	rdb := redis.NewClient(&redis.Options{Addr: s.redis.DirectAddr(), Dialer: c.redisDialer.DialContext})
	t.Cleanup(func() { _ = rdb.Close() })
	var err error
	c.locker, err = fencedlock.New(rdb, &fencedlock.Options{
		Stores: []fencedstore.Claimer{store},
		TTL:    time.Hour, // long enough that no renewal adds round trips
		Logger: slog.New(slog.DiscardHandler),
	})
	must(t, err)
	t.Cleanup(func() { _ = c.locker.Close() })
	return c
}

func (c *client) locked(run job) job {
	return func(ctx context.Context) error {
		return c.locker.Do(ctx, resource, nil, func(ctx context.Context, _ fencedstore.Fence) error { return run(ctx) })
	}
}

// useDoTx makes c.doTx run the queries in a transaction of store.
func (c *client) useDoTx(store fencedstore.TxStore[*sql.Tx], q queries) {
	c.doTx = func(names ...string) job {
		return func(ctx context.Context) error {
			return fencedlock.DoTx(ctx, c.locker, store, names, nil, func(ctx context.Context, tx *sql.Tx) error { return q.deposit(ctx, tx) })
		}
	}
}

func openDB(t *testing.T, connector driver.Connector) *sql.DB {
	t.Helper()
	db := sql.OpenDB(connector)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// queries are the statements of a job, in the syntax of one database.
type queries struct{ read, write string }

type sqlHandle interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

func (q queries) deposit(ctx context.Context, db sqlHandle) error {
	var balance int
	if err := db.QueryRowContext(ctx, q.read, 1).Scan(&balance); err != nil {
		return err
	}
	_, err := db.ExecContext(ctx, q.write, balance+1, 1)
	return err
}

func (q queries) jobs(db *sql.DB) jobs {
	return jobs{
		statements: func(ctx context.Context) error { return q.deposit(ctx, db) },
		transaction: func(ctx context.Context) error {
			tx, err := db.BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			defer func() { _ = tx.Rollback() }()
			if err := q.deposit(ctx, tx); err != nil {
				return err
			}
			return tx.Commit()
		},
	}
}
