package cancel_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/redis/go-redis/v9"
	"github.com/uptrace/bun/driver/pgdriver"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/redisstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	mysqlschema "github.com/fenced-go/fenced/migrations/mysql"
)

type writeFunc func(ctx context.Context, f fencedstore.Fence, key string) error

// way is one way to write a key, with default options, through a proxy.
type way struct {
	proxy     *testenv.Proxy
	locker    *fencedlock.Locker
	prepare   func(key string) // may be nil
	write     writeFunc
	isWritten func(key string) bool
	// block makes a write of key wait for another transaction. It is nil if nothing can block.
	block func(key string) (unblock func())
	// cancelsLate says that a blocked write is canceled at the server only after its grace.
	cancelsLate bool
}

const insert = "insert into item (key) values ($1)"

var schema = testenv.Template{Prepare: func(url string) error {
	return testdb.MigrateAndRun(url, patience, `create table item (key text primary key);
		create table account (key text primary key, value text);
		select fencedstore.fence_rows('account');
		create table job (id bigint generated always as identity primary key, attempt bigint not null default 1,
			due timestamptz not null default now(), done_at timestamptz, key text)`)
}}

// database is a Postgres database, which a way reaches through the proxy.
type database struct {
	t     *testing.T
	proxy *testenv.Proxy
	url   string
	admin *sql.DB // bypasses the proxy
}

func newDatabase(t *testing.T) *database {
	t.Helper()
	server := testenv.SharedPostgres(t)
	return connect(t, server.DirectURL(schema.NewDatabase(t, server)))
}

func connect(t *testing.T, directURL string) *database {
	t.Helper()
	admin, err := sql.Open("pgx", directURL)
	must(t, err)
	t.Cleanup(func() { _ = admin.Close() })
	address, err := url.Parse(directURL)
	must(t, err)
	proxy, err := testenv.NewProxy(address.Host)
	must(t, err)
	t.Cleanup(func() { _ = proxy.Close() })
	address.Host = proxy.Addr()
	return &database{t: t, proxy: proxy, url: address.String(), admin: admin}
}

// ask returns a function that runs query, whose result is a boolean, for a key.
func ask(t *testing.T, db *sql.DB, query string) func(key string) bool {
	t.Helper()
	return func(key string) (answer bool) {
		must(t, db.QueryRowContext(t.Context(), query, key).Scan(&answer))
		return answer
	}
}

// blockWith returns a way.block that runs query in an open transaction.
func blockWith(t *testing.T, db *sql.DB, query string) func(key string) func() {
	t.Helper()
	return func(key string) func() {
		tx, err := db.BeginTx(t.Context(), nil)
		must(t, err)
		must(t, errorOf(tx.ExecContext(t.Context(), query, key)))
		return func() { _ = tx.Rollback() }
	}
}

func (d *database) exec(query string, args ...any) {
	must(d.t, errorOf(d.admin.ExecContext(d.t.Context(), query, args...)))
}

// way returns a way whose write inserts an item.
func (d *database) way(store fencedstore.Claimer, write writeFunc) *way {
	return &way{
		proxy: d.proxy, locker: newLocker(d.t, store), write: write,
		isWritten: ask(d.t, d.admin, "select exists (select from item where key = $1)"),
		block:     blockWith(d.t, d.admin, insert),
	}
}

func (d *database) pool(configure ...func(*pgxpool.Config)) *pgxpool.Pool {
	config, err := pgxpool.ParseConfig(d.url)
	must(d.t, err)
	for _, change := range configure {
		change(config)
	}
	pool, err := pgxpool.NewWithConfig(d.t.Context(), config)
	must(d.t, err)
	d.t.Cleanup(pool.Close)
	return pool
}

func (d *database) store(db postgres.DB) *postgres.Store {
	store, err := postgres.New(db, nil)
	must(d.t, err)
	return store
}

// wrappedPool is an application's wrapper, which hides the connections.
type wrappedPool struct{ *pgxpool.Pool }

func sendsCancelRequests(config *pgxpool.Config) {
	config.ConnConfig.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: 3 * time.Second}
	}
}

func (d *database) execOn(db postgres.DB) *way {
	store := d.store(db)
	return d.way(store, func(ctx context.Context, _ fencedstore.Fence, key string) error {
		return errorOf(store.RepoWith(nil).Exec(ctx, insert, key))
	})
}

func onRepo(write func(ctx context.Context, repo *postgres.Repo, key string) error) func(*database) *way {
	return func(d *database) *way {
		store := d.store(d.pool())
		return d.way(store, func(ctx context.Context, _ fencedstore.Fence, key string) error {
			return write(ctx, store.RepoWith(nil), key)
		})
	}
}

func inserting(ctx context.Context, key string) func(pgx.Tx) error {
	return func(tx pgx.Tx) error { return errorOf(tx.Exec(ctx, insert, key)) }
}

func rowMode(d *database) *way {
	store := d.store(d.pool())
	rows, err := store.Rows(pgx.Identifier{"account"}, "key")
	must(d.t, err)
	w := d.way(store, func(ctx context.Context, f fencedstore.Fence, key string) error {
		return errorOf(rows.WithoutClaim().Update(ctx, f, map[string]any{"value": key}, key))
	})
	w.prepare = func(key string) { d.exec("insert into account (key) values ($1)", key) }
	w.isWritten = ask(d.t, d.admin, "select value is not null from account where key = $1")
	w.block = blockWith(d.t, d.admin, "select from account where key = $1 for update")
	return w
}

// onQueue returns a way whose call postpones the only open job.
func onQueue(d *database, db postgres.DB, call func(context.Context, *postgres.Queue, postgres.Job) error) *way {
	queue, err := postgres.NewQueue(db, pgx.Identifier{"job"}, nil)
	must(d.t, err)
	job := postgres.Job{Attempt: 1}
	w := d.way(d.store(d.pool()), func(ctx context.Context, _ fencedstore.Fence, _ string) error { return call(ctx, queue, job) })
	w.prepare = func(key string) {
		d.exec("update job set done_at = now()")
		must(d.t, d.admin.QueryRowContext(d.t.Context(), "insert into job (key) values ($1) returning id", key).Scan(&job.ID))
	}
	w.isWritten = ask(d.t, d.admin, "select due > now() + '1 minute' from job where key = $1")
	w.block = blockWith(d.t, d.admin, "select from job where key = $1 for update")
	return w
}

func postpone(ctx context.Context, queue *postgres.Queue, job postgres.Job) error {
	return queue.Postpone(ctx, job, time.Hour)
}

// loneWays send one batch on a pgx pool, which commits by itself.
var loneWays = map[string]func(*database) *way{
	"pgx Exec": func(d *database) *way { return d.execOn(d.pool()) },
	"pgx Exec with the driver's own cancel requests": func(d *database) *way { return d.execOn(d.pool(sendsCancelRequests)) },
	"pgx QueryRow": onRepo(func(ctx context.Context, repo *postgres.Repo, key string) error {
		return repo.QueryRow(ctx, insert+" returning key", key).Scan(new(string))
	}),
	"pgx batch": onRepo(func(ctx context.Context, repo *postgres.Repo, key string) error {
		b := &pgx.Batch{}
		b.Queue(insert, key+" too")
		b.Queue(insert, key)
		return repo.SendBatch(ctx, b).Close()
	}),
	"row mode":       rowMode,
	"Queue.Postpone": func(d *database) *way { return onQueue(d, d.pool(), postpone) },
	"Queue.Take": func(d *database) *way {
		w := onQueue(d, d.pool(), func(ctx context.Context, queue *postgres.Queue, _ postgres.Job) error {
			return errorOf(queue.Take(ctx, 1, time.Hour))
		})
		w.block = nil // it skips locked rows
		return w
	},
}

// sqlFunc inserts an item with the statement query.
type sqlFunc func(ctx context.Context, db *sql.DB, query, key string) error

func lone(ctx context.Context, db *sql.DB, query, key string) error {
	return errorOf(db.ExecContext(ctx, query, key))
}

func inTx(ctx context.Context, db *sql.DB, query, key string) error {
	return runTx(ctx, ctx, db, query, key)
}

// joiningTx lets the lock join a transaction that has begun without a fence.
func joiningTx(ctx context.Context, db *sql.DB, query, key string) error {
	return runTx(fencedstore.WithoutFences(ctx), ctx, db, query, key)
}

func runTx(txCtx, ctx context.Context, db *sql.DB, query, key string) error {
	tx, err := db.BeginTx(txCtx, nil)
	if err != nil {
		return errors.Join(err, ctx.Err()) // without a fence, the driver's error may lack the cause
	}
	defer func() { _ = tx.Rollback() }()
	if err = errorOf(tx.ExecContext(ctx, query, key)); err == nil {
		err = tx.Commit()
	}
	if errors.Is(err, sql.ErrTxDone) { // database/sql has rolled back first
		return errors.Join(err, ctx.Err())
	}
	return err
}

var connectors = map[string]func(*database) driver.Connector{
	"pgx's driver": func(d *database) driver.Connector {
		config, err := pgx.ParseConfig(d.url)
		must(d.t, err)
		return stdlib.GetConnector(*config)
	},
	"pq": func(d *database) driver.Connector {
		connector, err := pq.NewConnector(d.url)
		must(d.t, err)
		return connector
	},
	"pgdriver": func(d *database) driver.Connector { return pgdriver.NewConnector(pgdriver.WithDSN(d.url)) },
}

func (d *database) onSQL(inner driver.Connector, write sqlFunc) *way {
	connector, err := postgres.NewConnector(inner, nil)
	must(d.t, err)
	db := sql.OpenDB(connector)
	d.t.Cleanup(func() { _ = db.Close() })
	store, err := postgres.NewSQL(db, nil)
	must(d.t, err)
	return d.way(store, func(ctx context.Context, _ fencedstore.Fence, key string) error { return write(ctx, db, insert, key) })
}

var sqlFuncs = map[string]sqlFunc{"alone": lone, "in a transaction": inTx, "joining a transaction": joiningTx}

func postgresWays() map[string]func(*database) *way {
	ways := map[string]func(*database) *way{
		"pgx Exec on a wrapped pool": func(d *database) *way {
			w := d.execOn(wrappedPool{d.pool()})
			w.block = nil // no cancel request can reach a hidden session
			return w
		},
		"Queue.Postpone on a Repo": func(d *database) *way {
			w := onQueue(d, d.store(d.pool()).RepoWith(nil), postpone)
			w.cancelsLate = true
			return w
		},
		"pgx transaction": onRepo(func(ctx context.Context, repo *postgres.Repo, key string) error {
			return pgx.BeginFunc(ctx, repo, inserting(ctx, key))
		}),
		"RunOnce": onRepo(func(ctx context.Context, repo *postgres.Repo, key string) error {
			return errorOf(postgres.RunOnce(ctx, repo, key, inserting(ctx, key)))
		}),
	}
	maps.Copy(ways, loneWays)
	for driverName, connector := range connectors {
		for name, write := range sqlFuncs {
			ways[driverName+" "+name] = func(d *database) *way { return d.onSQL(connector(d), write) }
		}
	}
	return ways
}

func onMySQL(t *testing.T, write sqlFunc) *way {
	t.Helper()
	const query = "INSERT INTO item VALUES (?)"
	server := testenv.SharedMySQL(t)
	name := server.NewDatabase(t)
	server.Do(t, name, mysqlschema.UpSQL()+"CREATE TABLE item (k varchar(40) PRIMARY KEY)")
	admin, err := sql.Open("mysql", server.DirectDSN(name))
	must(t, err)
	t.Cleanup(func() { _ = admin.Close() })
	dsn, proxy := testenv.ProxyMySQL(t, server.DirectDSN(name))
	db, err := mysql.OpenSQL("mysql", dsn, nil)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	store, err := mysql.NewSQL(db, nil)
	must(t, err)
	return &way{
		proxy: proxy, locker: newLocker(t, store),
		write:     func(ctx context.Context, _ fencedstore.Fence, key string) error { return write(ctx, db, query, key) },
		isWritten: ask(t, admin, "SELECT COUNT(*) > 0 FROM item WHERE k = ?"),
		block:     blockWith(t, admin, query),
	}
}

func onRedis(t *testing.T, heedsDeadlines bool) *way {
	t.Helper()
	server := testenv.NewRedis(t)
	direct := redis.NewClient(&redis.Options{Addr: server.DirectAddr()})
	t.Cleanup(func() { _ = direct.Close() })
	client := redis.NewClient(&redis.Options{Addr: server.Addr(), ContextTimeoutEnabled: heedsDeadlines})
	t.Cleanup(func() { _ = client.Close() })
	store, err := redisstore.New(client, nil)
	must(t, err)
	return &way{
		proxy: server.Proxy, locker: newLocker(t, store),
		write: func(ctx context.Context, f fencedstore.Fence, key string) error {
			return store.Pipelined(ctx, f, func(p redis.Pipeliner) error { return p.Incr(ctx, key).Err() })
		},
		isWritten: func(key string) bool { return direct.Exists(t.Context(), key).Val() > 0 },
	}
}

func s3Client(server *testenv.S3, endpoint string, transport *http.Transport) *s3.Client {
	return s3.New(s3.Options{
		Region: "us-east-1", BaseEndpoint: &endpoint, UsePathStyle: true, HTTPClient: &http.Client{Transport: transport},
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: server.AccessKey, SecretAccessKey: server.SecretKey}, nil
		}),
	})
}

type s3Func func(ctx context.Context, store *s3compat.Store, f fencedstore.Fence, key string) error

func put(ctx context.Context, store *s3compat.Store, f fencedstore.Fence, key string) error {
	return store.Put(ctx, f, key, strings.NewReader(key), nil)
}

func publish(ctx context.Context, store *s3compat.Store, f fencedstore.Fence, key string) error {
	return store.Publish(ctx, f, key, strings.NewReader(key), nil)
}

func onS3(t *testing.T, transport *http.Transport, write s3Func) *way {
	t.Helper()
	server := testenv.NewS3(t)
	store, err := s3compat.Open(t.Context(), s3Client(server, server.URL(), transport), server.Bucket, nil)
	must(t, err)
	direct := s3Client(server, server.DirectURL(), &http.Transport{})
	reader, err := s3compat.Open(t.Context(), direct, server.Bucket, nil)
	must(t, err)
	return &way{
		proxy: server.Proxy, locker: newLocker(t, store),
		write: func(ctx context.Context, f fencedstore.Fence, key string) error { return write(ctx, store, f, key) },
		isWritten: func(key string) bool {
			// A later claim completes a published object that the register has accepted.
			must(t, reader.Claim(t.Context(), fencedstore.Fence{Resource: key, ID: 1 << 62, Holder: "later"}))
			objects, err := reader.List(t.Context(), key, key)
			must(t, err)
			return len(objects) > 0 || errorOf(direct.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: &server.Bucket, Key: &key})) == nil
		},
	}
}

// eachWay runs test in parallel on every way of every store.
func eachWay(t *testing.T, test func(t *testing.T, w *way)) {
	t.Helper()
	ways := map[string]func(t *testing.T) *way{
		"Redis":                            func(t *testing.T) *way { t.Helper(); return onRedis(t, false) },
		"Redis with ContextTimeoutEnabled": func(t *testing.T) *way { t.Helper(); return onRedis(t, true) },
		"S3 Put":                           func(t *testing.T) *way { t.Helper(); return onS3(t, &http.Transport{}, put) },
		"S3 Publish":                       func(t *testing.T) *way { t.Helper(); return onS3(t, &http.Transport{}, publish) },
	}
	for name, open := range postgresWays() {
		ways[name] = func(t *testing.T) *way { t.Helper(); return open(newDatabase(t)) }
	}
	for name, write := range sqlFuncs {
		ways["MySQL "+name] = func(t *testing.T) *way { t.Helper(); return onMySQL(t, write) }
	}
	for name, open := range ways {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, open(t))
		})
	}
}
