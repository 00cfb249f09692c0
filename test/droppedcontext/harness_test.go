// Package droppedcontext_test checks on real servers that fenced reports a job that writes without
// its lock's fence, and does not report a correct job.
package droppedcontext_test

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	"github.com/fenced-go/fenced/migrations/mysql/migrate"
)

func TestMain(m *testing.M) {
	defaultProgram.RunIfChild()
	testenv.Main(m)
}

const (
	createUsers = "CREATE TABLE users (id int PRIMARY KEY, hash varchar(100) NOT NULL)"
	seedUsers   = "INSERT INTO users VALUES (1, 'old')"
	readHash    = "SELECT hash FROM users WHERE id = 1"
	writeHash   = "UPDATE users SET hash = 'rehashed' WHERE id = 1"
)

// service is a test application with a Locker and a users table. Its request handlers write to the
// table without a lock.
type service struct {
	address string  // the database's URL or DSN
	db      *sql.DB // wrapped
	bare    *sql.DB
	strict  *sql.DB
	pool    *pgxpool.Pool // nil on MySQL
	store   fencedstore.Claimer
	locker  *fencedlock.Locker
	log     *logText
	// protect makes the table refuse unfenced writes, as the manual shows.
	protect func(t *testing.T, db *sql.DB)
}

func newPostgresService(t *testing.T) *service {
	t.Helper()
	server := testenv.SharedPostgres(t)
	url := server.DirectURL(testdb.New(t, server))
	s := &service{
		address: url,
		bare:    closing(sql.Open("pgx", url))(t),
		strict:  closing(openForJob(url))(t),
		pool:    must(pgxpool.New(t.Context(), url))(t),
		protect: protectInPostgres,
	}
	t.Cleanup(s.pool.Close)
	s.db = closing(openOnPool(s.pool))(t)
	s.store = must(postgres.NewSQL(s.db, nil))(t)
	s.start(t)
	return s
}

func newMySQLService(t *testing.T) *service {
	t.Helper()
	dsn := testenv.MySQLDatabase(t)
	s := &service{
		address: dsn,
		db:      closing(mysql.OpenSQL("mysql", dsn, nil))(t),
		bare:    closing(sql.Open("mysql", dsn))(t),
		strict:  closing(mysql.OpenSQL("mysql", dsn, &mysql.ConnectorOptions{Strict: true}))(t),
		protect: protectInMySQL,
	}
	must(migrate.Up(t.Context(), s.db))(t)
	s.store = must(mysql.NewSQL(s.db, nil))(t)
	s.start(t)
	return s
}

func (s *service) start(t *testing.T) {
	t.Helper()
	want(t, exec(t.Context(), s.db, createUsers), nil)
	want(t, exec(t.Context(), s.db, seedUsers), nil)
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).DirectAddr()})
	t.Cleanup(func() { _ = rdb.Close() })
	s.log = &logText{}
	s.locker = closing(fencedlock.New(rdb, &fencedlock.Options{
		Stores: []fencedstore.Claimer{s.store},
		Logger: slog.New(slog.NewTextHandler(s.log, nil)),
	}))(t)
}

func onEachDatabase(t *testing.T, test func(t *testing.T, s *service)) {
	t.Helper()
	for name, newService := range map[string]func(*testing.T) *service{"Postgres": newPostgresService, "MySQL": newMySQLService} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newService(t))
		})
	}
}

func (s *service) do(ctx context.Context, name string, job func(context.Context) error) error {
	return s.locker.Do(ctx, name, nil, func(ctx context.Context, _ fencedstore.Fence) error { return job(ctx) })
}

func (s *service) write(ctx context.Context) error { return exec(ctx, s.db, writeHash) }

// writeOnAGoroutine writes outside the stack of the lock's function, where the wrapper cannot tell
// that ctx lacks the lock.
func (s *service) writeOnAGoroutine(ctx context.Context) error {
	done := make(chan error)
	go func() { done <- s.write(ctx) }()
	return <-done
}

func (s *service) read(ctx context.Context) error {
	var hash string
	return s.db.QueryRowContext(ctx, readHash).Scan(&hash)
}

func (s *service) wantHash(t *testing.T, want string) {
	t.Helper()
	var got string
	if err := s.db.QueryRowContext(t.Context(), readHash).Scan(&got); err != nil || got != want {
		t.Errorf("got the hash %q, %v, want %q", got, err, want)
	}
}

func (s *service) wantNoWarning(t *testing.T) {
	t.Helper()
	if got := s.log.warnings(); len(got) > 0 {
		t.Errorf("got %q, want no warning", got)
	}
}

type logText struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logText) warnings() []string { return l.linesWith("the lock guarded no write") }

func (l *logText) linesWith(text string) (lines []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.text.String()) {
		if strings.Contains(line, text) {
			lines = append(lines, line)
		}
	}
	return lines
}

func exec(ctx context.Context, db *sql.DB, statement string) error {
	_, err := db.ExecContext(ctx, statement)
	return err
}

func want(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		want(t, err, nil)
		return v
	}
}

// closing is like must, but also closes v when the test ends.
func closing[T interface{ Close() error }](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		want(t, err, nil)
		t.Cleanup(func() { _ = v.Close() })
		return v
	}
}
