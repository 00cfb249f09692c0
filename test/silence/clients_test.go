package silence_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/lib/pq"
	"github.com/redis/go-redis/v9"
	"github.com/uptrace/bun/driver/pgdriver"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// kind is a client configuration under test, such as a driver.
type kind struct {
	name    string
	open    func(t *testing.T, address string) *client
	onMySQL bool
	// aboutRedis says that Redis stops answering, instead of the database.
	aboutRedis bool
}

var (
	pgxPool      = kind{name: "pgx pool", open: openPool}
	pgxDriver    = kind{name: "pgx driver", open: openWith("pgx")}
	libPQ        = kind{name: "pq", open: openWith("postgres")}
	libPQWithTLS = kind{name: "pq with TLS", open: openWithTLS}
	libPQTraced  = kind{name: "pq and a tracer", open: openTraced}
	libPQApart   = kind{name: "pq and a separate handle for claims", open: openApart}
	bunDriver    = kind{name: "pgdriver", open: openPgdriver}
	goRedis      = kind{name: "go-redis", open: openPool, aboutRedis: true}

	mysqlDriver = kind{name: "MySQL", open: openMySQL, onMySQL: true}
	mysqlApart  = kind{name: "MySQL and a separate handle for claims", open: openMySQLApart, onMySQL: true}
)

// client is a Locker with a store, on a pgx pool or on database/sql.
type client struct {
	locker *fencedlock.Locker
	store  fencedstore.Claimer
	// param is the SQL placeholder: "$1" or "?".
	param string
	// While spared is true, the test injects no fault into this client's requests, and does not
	// count them.
	spared atomic.Bool

	pool    *pgxpool.Pool
	db      *sql.DB // wrapped by fenced
	claimDB *sql.DB // for claims: db, or a separate handle
}

// evictAfter is short, so that the next holder does not wait long for an abandoned transaction.
const evictAfter = 100 * time.Millisecond

// connect returns a client whose connections are already open, so that jobs send no login requests.
func (k kind) connect(t *testing.T, r route) *client {
	t.Helper()
	c := k.open(t, r.database)
	// The TTL outlasts the test, so only a release can free the lock.
	opts := &fencedlock.Options{Stores: []fencedstore.Claimer{c.store}, Logger: quiet, TTL: 10 * patience}
	if k.aboutRedis {
		opts.TTL = grace
	}
	rdb := redis.NewClient(&redis.Options{Addr: r.redis})
	t.Cleanup(func() { _ = rdb.Close() })
	var err error
	c.locker, err = fencedlock.New(rdb, opts)
	must(t, err)
	t.Cleanup(func() { _ = c.locker.Close() })
	if c.pool != nil {
		must(t, c.pool.Ping(t.Context()))
		return c
	}
	must(t, c.db.PingContext(t.Context()))
	must(t, c.claimDB.PingContext(t.Context()))
	return c
}

func (c *client) inUse() int {
	if c.pool != nil {
		return int(c.pool.Stat().AcquiredConns())
	}
	return c.db.Stats().InUse + c.claimDB.Stats().InUse
}

func openPool(t *testing.T, address string) *client {
	t.Helper()
	pool, err := pgxpool.New(context.Background(), address)
	must(t, err)
	t.Cleanup(pool.Close)
	store, err := postgres.New(pool, &postgres.Options{Logger: quiet, EvictAfter: evictAfter})
	must(t, err)
	return &client{store: store, param: "$1", pool: pool}
}

func onPostgres(t *testing.T, db, claimDB *sql.DB) *client {
	t.Helper()
	store, err := postgres.NewSQL(claimDB, &postgres.Options{Logger: quiet, EvictAfter: evictAfter})
	must(t, err)
	return onSQL(t, &client{store: store, param: "$1", db: db, claimDB: claimDB})
}

func onMySQL(t *testing.T, db, claimDB *sql.DB) *client {
	t.Helper()
	store, err := mysql.NewSQL(claimDB, &mysql.Options{Logger: quiet, EvictAfter: evictAfter})
	must(t, err)
	return onSQL(t, &client{store: store, param: "?", db: db, claimDB: claimDB})
}

func onSQL(t *testing.T, c *client) *client {
	t.Helper()
	t.Cleanup(func() {
		_ = c.db.Close()
		_ = c.claimDB.Close()
	})
	return c
}

func openWith(driverName string) func(*testing.T, string) *client {
	return func(t *testing.T, address string) *client {
		t.Helper()
		db, err := postgres.OpenSQL(driverName, address, nil)
		must(t, err)
		return onPostgres(t, db, db)
	}
}

func openWithTLS(t *testing.T, address string) *client {
	t.Helper()
	address, _, _ = strings.Cut(address, "?")
	return openWith("postgres")(t, address+"?sslmode=require")
}

func openApart(t *testing.T, address string) *client {
	t.Helper()
	db, err := postgres.OpenSQL("postgres", address, nil)
	must(t, err)
	claimDB, err := postgres.OpenSQL("postgres", address, nil)
	must(t, err)
	return onPostgres(t, db, claimDB)
}

func openPgdriver(t *testing.T, address string) *client {
	t.Helper()
	connector, err := postgres.NewConnector(pgdriver.NewConnector(pgdriver.WithDSN(address), pgdriver.WithReadTimeout(time.Hour)), nil)
	must(t, err)
	db := sql.OpenDB(connector)
	return onPostgres(t, db, db)
}

func openMySQL(t *testing.T, address string) *client {
	t.Helper()
	db, err := mysql.OpenSQL("mysql", address, nil)
	must(t, err)
	return onMySQL(t, db, db)
}

func openMySQLApart(t *testing.T, address string) *client {
	t.Helper()
	db, err := mysql.OpenSQL("mysql", address, nil)
	must(t, err)
	claimDB, err := mysql.OpenSQL("mysql", address, nil)
	must(t, err)
	return onMySQL(t, db, claimDB)
}

func openTraced(t *testing.T, address string) *client {
	t.Helper()
	inner, err := pq.NewConnector(address)
	must(t, err)
	connector, err := postgres.NewConnector(inner, nil)
	must(t, err)
	db := sql.OpenDB(tracer{connector})
	return onPostgres(t, db, db)
}

// tracer wraps connections and hides their concrete type, as otelsql does.
type tracer struct{ driver.Connector }

type tracedConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
	driver.Pinger
	driver.SessionResetter
	driver.Validator
}

func (t tracer) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := t.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	traced, _ := conn.(tracedConn) // cannot fail for fenced's connections
	return struct{ tracedConn }{traced}, nil
}
