package drivers_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	fencedmysql "github.com/fenced-go/fenced/fencedstore/mysql"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	mysqlmigrations "github.com/fenced-go/fenced/migrations/mysql"
)

// movingConnector counts its connections, and has an address that a failover can change.
type movingConnector struct {
	driver driver.Driver
	dsn    atomic.Pointer[string]
	opened atomic.Int64
}

func (c *movingConnector) Driver() driver.Driver { return c.driver }

func (c *movingConnector) Connect(context.Context) (driver.Conn, error) {
	c.opened.Add(1)
	return c.driver.Open(*c.dsn.Load())
}

func (c *movingConnector) closed(db *sql.DB) int64 {
	return c.opened.Load() - int64(db.Stats().OpenConnections)
}

// demotion simulates a failover: connections go to a read-only database first, and later to the
// primary.
type demotion struct {
	driver            string
	readOnly, primary string
	errReadOnly       error
	wrap              func(driver.Connector) (driver.Connector, error)
}

// readOnlyJob is an operation that fails while the database is read-only.
type readOnlyJob func(resource string) error

// run checks that failing jobs do not reconnect each time, but still find the new primary.
func (d demotion) run(t *testing.T, name string, newJob func(*testing.T, *sql.DB) readOnlyJob) {
	t.Helper()
	const jobs = 50
	for _, workers := range []int{1, 5} {
		t.Run(fmt.Sprintf("%s, %d at a time", name, workers), func(t *testing.T) {
			inner := &movingConnector{driver: openSQL(t, d.driver, d.readOnly).Driver()}
			inner.dsn.Store(&d.readOnly)
			connector, err := d.wrap(inner)
			check(t, err)
			db := sql.OpenDB(connector)
			defer func() { _ = db.Close() }()
			db.SetMaxIdleConns(jobs)
			job := newJob(t, db)

			began := time.Now()
			var group sync.WaitGroup
			for worker := range workers {
				group.Go(func() {
					for i := range jobs / workers {
						if err := job(fmt.Sprint(t.Name(), worker, i)); !errors.Is(err, d.errReadOnly) {
							t.Errorf("got %v, want ErrReadOnly", err)
						}
					}
				})
			}
			group.Wait()
			took := time.Since(began)
			// The pool needs at most workers+1 connections. Each may connect twice at the start,
			// and then once per second.
			limit := int64(workers+1) * (2 + int64(took/time.Second))
			t.Logf("%d jobs in %v opened %d connections", jobs, took, inner.opened.Load())
			if got := inner.opened.Load(); got > limit {
				t.Errorf("got %d connections, want at most %d", got, limit)
			}

			inner.dsn.Store(&d.primary)
			moved := time.Now()
			testenv.Eventually(t, time.Minute, "a job reaches the new primary", func() bool {
				due := time.Since(moved) > time.Second
				closedBefore := inner.closed(db)
				err := job(t.Name())
				if err != nil && !errors.Is(err, d.errReadOnly) {
					t.Fatalf("got %v, want success or ErrReadOnly", err)
				}
				if err != nil && due && inner.closed(db) == closedBefore {
					t.Fatalf("a job that began a second after the failover kept its connection: %v", err)
				}
				return err == nil
			})
		})
	}
}

func emptyJobs(t *testing.T, store fencedstore.Claimer) readOnlyJob {
	t.Helper()
	locker := locktest.Start(t).Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	return func(resource string) error {
		return locker.Do(t.Context(), resource, nil, func(context.Context, fencedstore.Fence) error { return nil })
	}
}

func TestReadOnlyPostgresCostsFewConnections(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for _, client := range sqlDrivers {
		t.Run(client.Name, func(t *testing.T) {
			t.Parallel()
			url := database(t)
			d := demotion{
				driver: client.Name, readOnly: url + "&default_transaction_read_only=on", primary: url, errReadOnly: fencedpg.ErrReadOnly,
				wrap: func(c driver.Connector) (driver.Connector, error) { return fencedpg.NewConnector(c, nil) },
			}
			d.run(t, "Do", func(t *testing.T, db *sql.DB) readOnlyJob {
				t.Helper()
				store, err := fencedpg.NewSQL(db, nil)
				check(t, err)
				return emptyJobs(t, store)
			})
			d.run(t, "DoTx", func(t *testing.T, db *sql.DB) readOnlyJob {
				t.Helper()
				store, err := fencedpg.NewSQL(db, nil)
				check(t, err)
				locker := locktest.Start(t).Locker(t, nil)
				return func(resource string) error {
					return fencedlock.DoTx(t.Context(), locker, store, []string{resource}, nil, func(context.Context, *sql.Tx) error { return nil })
				}
			})
		})
	}
}

func TestReadOnlyMySQLCostsFewConnections(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	former := testenv.NewMySQL(t)
	primary := testenv.SharedMySQL(t)
	name := primary.NewDatabase(t)
	former.Do(t, "", "CREATE DATABASE "+name)
	held := fencedstore.Fence{Resource: "r", ID: 1, Holder: fencedstore.NewHolder()}
	for _, server := range []*testenv.MySQL{former, primary} {
		server.Do(t, name, mysqlmigrations.UpSQL())
		store, err := fencedmysql.NewSQL(openWrappedMySQL(t, server.DirectDSN(name)), nil)
		check(t, err)
		check(t, store.Claim(t.Context(), held))
	}
	former.Do(t, "", "SET GLOBAL read_only = 1")
	ctx := fencedstore.NewContext(t.Context(), held)
	d := demotion{
		driver: "mysql", readOnly: former.DirectDSN(name), primary: primary.DirectDSN(name), errReadOnly: fencedmysql.ErrReadOnly,
		wrap: func(c driver.Connector) (driver.Connector, error) { return fencedmysql.NewConnector(c, nil) },
	}
	d.run(t, "claims", func(t *testing.T, db *sql.DB) readOnlyJob {
		t.Helper()
		store, err := fencedmysql.NewSQL(db, nil)
		check(t, err)
		return emptyJobs(t, store)
	})
	d.run(t, "guards", func(_ *testing.T, db *sql.DB) readOnlyJob {
		return func(string) error { return errorOf(db.ExecContext(ctx, "SELECT 1")) }
	})
	d.run(t, "late guards", func(_ *testing.T, db *sql.DB) readOnlyJob {
		return func(string) error { return guardLate(ctx, db) }
	})
}

func guardLate(ctx context.Context, db *sql.DB) error {
	tx, err := db.BeginTx(fencedstore.WithoutFences(ctx), nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	return errorOf(tx.ExecContext(ctx, "SELECT 1"))
}

// poolOfReadOnlySessions returns a pool full of read-only sessions. New sessions are writable.
func poolOfReadOnlySessions(t *testing.T, size int) *pgxpool.Pool {
	t.Helper()
	pool := openPool(t, fmt.Sprint(database(t), "&pool_max_conns=", size))
	for range size {
		conn, err := pool.Acquire(t.Context())
		check(t, err)
		defer conn.Release()
		check(t, errorOf(conn.Exec(t.Context(), "SET default_transaction_read_only = on")))
	}
	return pool
}

// The store normally limits how often it reconnects. It cannot see the size of a pgx pool behind a
// tracer's connector, so there it must replace read-only sessions without that limit.
func TestClaimsDrainAPgxPoolBelowATracer(t *testing.T) {
	t.Parallel()
	const size = 8
	tracer := struct{ driver.Connector }{stdlib.GetPoolConnector(poolOfReadOnlySessions(t, size))}
	connector, err := fencedpg.NewConnector(tracer, nil)
	check(t, err)
	db := sql.OpenDB(connector)
	defer func() { _ = db.Close() }()
	db.SetMaxIdleConns(0)
	check(t, db.PingContext(t.Context()))
	store, err := fencedpg.NewSQL(db, nil)
	check(t, err)
	job := emptyJobs(t, store)
	for range size / 2 {
		if err := job("r"); err != nil && !errors.Is(err, fencedpg.ErrReadOnly) {
			t.Fatalf("got %v, want success or ErrReadOnly", err)
		}
	}
	check(t, job("r"))
}

// All eight sessions of the pgx pool are read-only, and sql.DB.Stats does not count them. A single
// claim must still retry until it gets a writable session.
func TestClaimsReplaceAllReadOnlySessionsOfAPgxPool(t *testing.T) {
	t.Parallel()
	pool := poolOfReadOnlySessions(t, 8)
	connector, err := fencedpg.NewConnector(stdlib.GetPoolConnector(pool), nil)
	check(t, err)
	db := sql.OpenDB(connector)
	defer func() { _ = db.Close() }()
	db.SetMaxIdleConns(0)
	store, err := fencedpg.NewSQL(db, nil)
	check(t, err)
	check(t, emptyJobs(t, store)("r"))
}
