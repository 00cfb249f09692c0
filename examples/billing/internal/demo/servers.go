package demo

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/examples/billing/service"
	"github.com/fenced-go/fenced/internal/userinput"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// connectTimeout is how long a server may take to answer for the first time.
const connectTimeout = 5 * time.Second

// servers runs the demo against a real Redis and Postgres. Workers are child processes.
type servers struct {
	cfg        config
	mailURL    string
	redisAddr  string          // for display only
	connConfig *pgx.ConnConfig // has search_path set to the demo's schema
	admin      *pgx.Conn       // holds the advisory lock that keeps other runs out
	files      files           // the statement files; nil without -s3
}

func newServers(ctx context.Context, cfg config, mailURL string) (_ *servers, err error) {
	if !canStopProcesses {
		return nil, unusable("on real servers, the demo needs SIGSTOP, which this system lacks; run it in WSL, or without flags")
	}
	s := &servers{cfg: cfg, mailURL: mailURL}
	if cfg.mode == modeLock {
		if s.redisAddr, err = reachRedis(ctx, cfg.redis); err != nil {
			return nil, err
		}
	}
	if cfg.s3 != "" {
		if s.files, err = openFiles(ctx, cfg.s3, cfg.unsafe); err != nil {
			return nil, err
		}
	}
	pool, err := poolConfig(cfg.postgres)
	if err != nil {
		return nil, err
	}
	s.connConfig = pool.ConnConfig
	if s.admin, err = reachPostgres(ctx, s.connConfig); err != nil {
		return nil, err
	}
	if err := s.install(ctx); err != nil {
		s.close(ctx)
		return nil, err
	}
	return s, nil
}

func reachRedis(ctx context.Context, addr string) (string, error) {
	opts, err := userinput.Redis(addr, redis.ParseURL)
	if err != nil {
		return "", unusable("-redis: %w", err)
	}
	rdb := redis.NewClient(opts)
	defer func() { _ = rdb.Close() }()
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if err := rdb.Ping(ctx).Err(); err != nil {
		return "", unusable("Redis at %s cannot be used: %w", opts.Addr, userinput.ExplainTLS(err, opts.TLSConfig != nil))
	}
	return opts.Addr, nil
}

// poolConfig parses addr, and sets search_path to the demo's schema.
func poolConfig(addr string) (*pgxpool.Config, error) {
	c, err := userinput.Postgres(addr, pgxpool.ParseConfig)
	if err != nil {
		return nil, unusable("-postgres: %w", err)
	}
	c.ConnConfig.RuntimeParams["search_path"] = schema
	c.ConnConfig.ConnectTimeout = 3 * connectTimeout // a busy server answers, but slowly
	return c, nil
}

// reachPostgres waits for a server that has only just been started.
func reachPostgres(ctx context.Context, cfg *pgx.ConnConfig) (*pgx.Conn, error) {
	for began := time.Now(); ; time.Sleep(connectTimeout / 20) {
		conn, err := pgx.ConnectConfig(ctx, cfg)
		if err == nil {
			return conn, nil
		}
		answer, answered := errors.AsType[*pgconn.PgError](err)
		if (answered && answer.Code != startingUp) || ctx.Err() != nil || time.Since(began) > connectTimeout {
			return nil, unusable("Postgres at %s:%d cannot be used: %w", cfg.Host, cfg.Port, err)
		}
	}
}

// startingUp is the SQLSTATE of a server that cannot be used yet.
const startingUp = "57P03"

// install migrates fenced's schema, as a service does when it is deployed. It then drops and
// recreates the demo's own schema.
func (s *servers) install(ctx context.Context) error {
	db := stdlib.OpenDB(*s.connConfig)
	defer func() { _ = db.Close() }()
	if _, err := migrate.Up(ctx, db); err != nil {
		return unusable("%w", err)
	}
	var alone bool
	const lock = "SELECT pg_try_advisory_lock(hashtext('examples/billing'))"
	if err := s.admin.QueryRow(ctx, lock).Scan(&alone); err != nil {
		return err
	}
	if !alone {
		return unusable("another run of this example is using the database")
	}
	if s.cfg.mode == modeOnce { // delete an earlier run's key, or RunOnce would skip the night
		if _, err := s.admin.Exec(ctx, "DELETE FROM fencedstore.once WHERE key = $1", onceKey(night)); err != nil {
			return unusable("%w", err)
		}
	}
	return installTables(ctx, s.admin, s.cfg.accounts, !s.cfg.unsafe)
}

func (s *servers) describe() string {
	where := fmt.Sprintf("Postgres at %s:%d/%s.\nWorkers are processes, a stall is a SIGSTOP.", s.connConfig.Host, s.connConfig.Port, s.connConfig.Database)
	switch s.cfg.mode {
	case modeOnce:
		return "No lock: the night is one transaction, which one worker commits.\n" + where
	case modeQueue:
		return "No lock: each account is a job in a queue; a fence is the number of an attempt.\n" + where
	}
	where = fmt.Sprintf("Redis at %s, %s", s.redisAddr, where)
	if s.files != nil {
		where += fmt.Sprintf("\nStatements are files in bucket %q.", s.files.bucket())
	}
	if s.cfg.unsafe {
		return "UNSAFE: GET, then SET; no guard, and no unique constraint on invoices.\n" + where
	}
	return where
}

func (s *servers) start(ctx context.Context, n int, stallAt int64, emit func(event)) (actor, error) {
	return startProcess(ctx, workerConfig{
		N: n, StallAt: stallAt, Mode: s.cfg.mode, TTL: s.cfg.ttl, Unsafe: s.cfg.unsafe,
		Redis: s.cfg.redis, Postgres: s.cfg.postgres, S3: s.cfg.s3, MailURL: s.mailURL,
	}, emit)
}

// audit takes a connection of its own: Postgres may have been restarted.
func (s *servers) audit(ctx context.Context) (audit, error) {
	conn, err := pgx.ConnectConfig(ctx, s.connConfig)
	if err != nil {
		return audit{}, err
	}
	defer func() { _ = conn.Close(ctx) }()
	if s.cfg.mode != modeLock { // in the lockless modes workers send no emails, so send them here
		relay := service.Job{Ledger: service.Repository{DB: conn}, Mailer: service.HTTPMailer(s.mailURL)}
		if err := relay.SendEmails(ctx); err != nil {
			return audit{}, err
		}
	}
	a, err := auditTables(ctx, conn)
	if err == nil && s.files != nil {
		a.Statements, a.WrongStatements, err = auditStatements(ctx, conn, s.files)
	}
	return a, err
}

func (s *servers) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), connectTimeout)
	defer cancel()
	// Unlock explicitly, so that the next run can start at once. Close does not wait for the server
	// to release the lock.
	_, _ = s.admin.Exec(ctx, "SELECT pg_advisory_unlock_all()")
	_ = s.admin.Close(ctx)
}

// withoutURL drops what may carry a password from a parse error.
func withoutURL(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		return e.Err
	}
	return err
}
