// Package nesting_test checks that every store enforces every lock in a context. table_test.go has
// the cases that all stores share. The other files have the cases that need a special setup.
package nesting_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
	"github.com/redis/go-redis/v9"
	_ "github.com/uptrace/bun/driver/pgdriver"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/redisstore"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	mysqlmigrations "github.com/fenced-go/fenced/migrations/mysql"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// site is a test fixture: one database and a client for it. Each write inserts a unique entry.
type site struct {
	locker *fencedlock.Locker
	redis  *redis.Client // the client of locker
	// A lock can be claimed at any of these. s.store uses the same database handle as the writes,
	// and s.embedded is a struct that embeds s.store.
	store, embedded, otherPool, otherDatabase fencedstore.Claimer

	calls        []call
	transactions []transaction

	isWritten func(id int64) bool
	loseMark  func(resource string)
	raise     func(ctx context.Context, id int64) (int64, error) // nil for Redis

	isMySQL bool
	url     string  // empty for Redis
	admin   *sql.DB // not wrapped; nil for Redis
	db      *sql.DB // nil unless the client is database/sql
	pgx     *postgres.Store
}

var (
	// All but pgxpool are database/sql driver names.
	postgresClients = []string{"pgxpool", "pgx", "postgres", "pg"}
	sqlClients      = append([]string{"mysql"}, postgresClients...)
	allClients      = append([]string{"redis"}, sqlClients...)
)

func forEach(t *testing.T, clients []string, test func(t *testing.T, s *site)) {
	t.Helper()
	t.Parallel()
	for _, client := range clients {
		t.Run(client, func(t *testing.T) {
			t.Parallel()
			test(t, newSite(t, client))
		})
	}
}

func newSite(t *testing.T, client string) *site {
	t.Helper()
	server := testenv.NewRedis(t)
	s := &site{redis: openRedis(t, server, 0)}
	s.locker = must(fencedlock.New(s.redis, &fencedlock.Options{Logger: slog.New(slog.DiscardHandler)}))(t)
	t.Cleanup(func() { _ = s.locker.Close() })
	switch client {
	case "redis":
		s.setUpRedis(t, server)
	case "mysql":
		s.setUpMySQL(t)
	case "pgxpool":
		s.setUpPostgres(t)
		s.usePgx(t, openPool(t, s.url))
	default:
		s.setUpPostgres(t)
		s.useSQL(t, must(postgres.OpenSQL(client, s.url, nil))(t))
	}
	return s
}

func (s *site) setUpRedis(t *testing.T, server *testenv.Redis) {
	t.Helper()
	client := openRedis(t, server, 1)
	store := must(redisstore.New(client, nil))(t)
	s.store = store
	s.embedded = struct{ *redisstore.Store }{store}
	s.otherPool = must(redisstore.New(openRedis(t, server, 1), nil))(t)
	s.otherDatabase = must(redisstore.New(openRedis(t, server, 2), nil))(t)
	s.calls = redisCalls(store)
	s.isWritten = func(id int64) bool { return must(client.Exists(t.Context(), fmt.Sprint(id)).Result())(t) == 1 }
	s.loseMark = func(resource string) {
		check(t, client.Del(t.Context(), redisstore.DefaultPrefix+"{"+resource+"}:"+resource).Err())
	}
}

const tables = "CREATE TABLE entry (id bigint PRIMARY KEY, note int); CREATE TABLE setting (id int PRIMARY KEY);"

func (s *site) setUpMySQL(t *testing.T) {
	t.Helper()
	server := testenv.SharedMySQL(t)
	newDatabase := func() string {
		name := server.NewDatabase(t)
		server.Do(t, name, mysqlmigrations.UpSQL()+tables)
		return server.DirectDSN(name)
	}
	open := func(dsn string) *sql.DB { return closeLater(t, must(mysql.OpenSQL("mysql", dsn, nil))(t)) }
	s.isMySQL = true
	s.url = newDatabase()
	s.db = open(s.url)
	store := must(mysql.NewSQL(s.db, nil))(t)
	s.store = store
	s.raise = store.Raise
	s.embedded = struct{ *mysql.SQLStore }{store}
	s.otherPool = must(mysql.NewSQL(open(s.url), nil))(t)
	s.otherDatabase = must(mysql.NewSQL(open(newDatabase()), nil))(t)
	s.calls = sqlCalls(s.db)
	s.transactions = []transaction{sqlBeginTx(s.db), sqlDoTx(s.locker, store)}
	s.setUpAdmin(t, "mysql", "fenced_marks")
}

func (s *site) setUpPostgres(t *testing.T) {
	t.Helper()
	server := testenv.SharedPostgres(t)
	s.url = server.DirectURL(testdb.New(t, server))
	otherPool := must(postgres.New(openPool(t, s.url), nil))(t)
	s.otherPool = otherPool
	s.raise = otherPool.Raise
	s.otherDatabase = must(postgres.New(openPool(t, server.DirectURL(testdb.New(t, server))), nil))(t)
	s.setUpAdmin(t, "pgx", "fencedstore.fence")
	s.exec(t, tables+"SELECT fencedstore.fence_rows('entry')")
	s.exec(t, "CREATE TABLE job (id bigint PRIMARY KEY, attempt bigint, due timestamptz, done_at timestamptz)")
}

func (s *site) usePgx(t *testing.T, db postgres.DB) {
	t.Helper()
	s.pgx = must(postgres.New(db, nil))(t)
	s.store = s.pgx
	s.embedded = struct{ *postgres.Store }{s.pgx}
	s.calls = pgxCalls(t, s.pgx, db)
	for name, run := range s.jobCalls(t, db) {
		s.calls = append(s.calls, onBareDB(name, run))
	}
	s.transactions = pgxTransactions(s.locker, s.pgx)
}

func (s *site) useSQL(t *testing.T, db *sql.DB) {
	t.Helper()
	s.db = closeLater(t, db)
	store := must(postgres.NewSQL(db, nil))(t)
	s.store = store
	s.embedded = struct{ *postgres.SQLStore }{store}
	s.calls = append(sqlCalls(db), guardSQL(s.admin))
	s.transactions = []transaction{sqlBeginTx(db), sqlDoTx(s.locker, store)}
}

func (s *site) setUpAdmin(t *testing.T, driver, marks string) {
	t.Helper()
	s.admin = closeLater(t, must(sql.Open(driver, s.url))(t))
	s.isWritten = func(id int64) bool {
		var count int
		check(t, s.admin.QueryRowContext(t.Context(), fmt.Sprint("SELECT count(*) FROM entry WHERE id = ", id)).Scan(&count))
		return count == 1
	}
	s.loseMark = func(resource string) { s.exec(t, fmt.Sprintf("DELETE FROM %s WHERE resource = '%s'", marks, resource)) }
}

func (s *site) exec(t *testing.T, query string) {
	t.Helper()
	must(s.admin.ExecContext(context.WithoutCancel(t.Context()), query))(t)
}

// want checks that write returns the wanted error, and stores its entry only if that is nil.
func (s *site) want(t *testing.T, what string, want error, write func(id int64) error) {
	t.Helper()
	id := lastID.Add(1)
	err := write(id)
	if written := s.isWritten(id); !errors.Is(err, want) || written != (want == nil) {
		t.Errorf("%s: got %v, written: %t; want %v", what, err, written, want)
	}
}

func (s *site) newService(t *testing.T) fencedstore.Claimer {
	t.Helper()
	return serveClaims(t, s.otherPool)
}

func serveClaims(t *testing.T, store fencedstore.Claimer) fencedstore.Claimer {
	t.Helper()
	allow := func(*http.Request, string) error { return nil }
	server := httptest.NewServer(must(httpfence.NewClaimHandler([]fencedstore.Claimer{store}, nil, allow))(t))
	t.Cleanup(server.Close)
	return must(httpfence.NewClaimer(server.Client(), server.URL, nil))(t)
}

var lastID atomic.Int64

func newName() string { return fmt.Sprint("name-", lastID.Add(1)) }

func openRedis(t *testing.T, server *testenv.Redis, db int) *redis.Client {
	t.Helper()
	return closeLater(t, redis.NewClient(&redis.Options{Addr: server.DirectAddr(), DB: db}))
}

func openPool(t *testing.T, url string) *pgxpool.Pool {
	t.Helper()
	pool := must(pgxpool.New(t.Context(), url))(t)
	t.Cleanup(pool.Close)
	return pool
}

func closeLater[T interface{ Close() error }](t *testing.T, c T) T {
	t.Helper()
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		check(t, err)
		return value
	}
}

func errorOf[T any](_ T, err error) error { return err }
