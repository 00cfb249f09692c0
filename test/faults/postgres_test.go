package faults_test

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"net/url"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	"github.com/fenced-go/fenced/test/faults"
)

const (
	postgresTables = `CREATE TABLE register (resource text PRIMARY KEY, value text NOT NULL, version bigint NOT NULL);
CREATE TABLE journal (resource text, version bigint, value text UNIQUE, saw text, fence_id bigint, holder text,
	PRIMARY KEY (resource, version))`
	postgresRead  = "SELECT value FROM register WHERE resource = $1"
	postgresWrite = `WITH next AS (UPDATE register SET value = $2, version = version + 1 WHERE resource = $1 RETURNING version)
INSERT INTO journal SELECT $1, version, $2, $3, $4, $5 FROM next`
)

var postgresOptions = &postgres.Options{LockTimeout: lockTimeout, EvictAfter: evictAfter}

type pgxRegister struct {
	store *postgres.Store
	repo  *postgres.Repo
}

func newPgxRegister(ctx context.Context, s faultSetup) (txRegister, error) {
	config, err := pgxpool.ParseConfig(s.Postgres)
	if err != nil {
		return nil, err
	}
	config.MaxConns = maxConns
	config.ConnConfig.ConnectTimeout = time.Second
	if s.SendsCancelRequests {
		config.ConnConfig.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
			return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: time.Second}
		}
	}
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	opts := *postgresOptions
	if s.ClaimHandle {
		opts.ClaimDB, err = pgxpool.NewWithConfig(ctx, config.Copy())
		if err != nil {
			return nil, err
		}
	}
	store, err := postgres.New(pool, &opts)
	if err != nil {
		return nil, err
	}
	// AllowUnfenced lets a write without a lock reach the table, which must refuse it.
	repo := store.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})
	return pgxRegister{store, repo}, nil
}

func (p pgxRegister) claimer() fencedstore.Claimer { return p.store }

func (p pgxRegister) read(ctx context.Context, f fencedstore.Fence) (value string, err error) {
	if rand.IntN(2) == 0 {
		err = p.repo.QueryRow(ctx, postgresRead, f.Resource).Scan(&value)
		return value, err
	}
	err = p.store.InTx(ctx, f, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, postgresRead, f.Resource).Scan(&value)
	})
	return value, err
}

func (p pgxRegister) write(ctx context.Context, f fencedstore.Fence, o *faults.Op) (err error) {
	writeInTx := func(tx pgx.Tx) error {
		return linger(ctx, func() error { return pgxTx{tx}.write(ctx, o) })
	}
	switch o.Path.Method {
	case faults.Statement:
		_, err = p.store.Exec(ctx, f, postgresWrite, writeArgs(o)...)
	case faults.Transaction:
		err = p.store.InTx(ctx, f, writeInTx)
	case faults.Batch:
		b := &pgx.Batch{}
		b.Queue(postgresRead, f.Resource)
		b.Queue(postgresWrite, writeArgs(o)...)
		err = p.store.SendBatch(ctx, f, b)
	case faults.RepoStatement:
		_, err = p.repo.Exec(ctx, postgresWrite, writeArgs(o)...)
	case faults.RepoTx:
		err = pgx.BeginFunc(ctx, p.repo, writeInTx)
	default:
		err = fmt.Errorf("pgx has no method %q", o.Path.Method)
	}
	return err
}

func (p pgxRegister) doTx(ctx context.Context, l *fencedlock.Locker, resources []string, fn txFunc) error {
	return fencedlock.DoTx(ctx, l, p.store, resources, nil, func(ctx context.Context, tx pgx.Tx) error {
		return fn(ctx, pgxTx{tx})
	})
}

type pgxTx struct{ tx pgx.Tx }

func (t pgxTx) read(ctx context.Context, f fencedstore.Fence) (value string, err error) {
	err = t.tx.QueryRow(ctx, postgresRead, f.Resource).Scan(&value)
	return value, err
}

func (t pgxTx) write(ctx context.Context, o *faults.Op) error {
	_, err := t.tx.Exec(ctx, postgresWrite, writeArgs(o)...)
	return err
}

func newPostgresSQLRegister(driver string, s faultSetup) (txRegister, error) {
	open := func() (*sql.DB, error) { return postgres.OpenSQL(driver, s.Postgres, nil) }
	db, err := open()
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(maxConns)
	db.SetMaxIdleConns(maxConns)
	claimDB, err := s.handleForClaims(db, open)
	if err != nil {
		return nil, err
	}
	store, err := postgres.NewSQL(claimDB, postgresOptions)
	queries := registerQueries{read: postgresRead, write: postgresWrite}
	return sqlRegister{db, store, queries}, err
}

func (r *faultRun) withPostgres(p *testenv.Postgres) (db string) {
	r.Helper()
	db = testdb.New(r.T, p)
	r.tables(p, db, postgresTables)
	r.setup.Postgres = p.URL(db)
	r.harm(processFaults(r.T, "postgres", p)...)
	return db
}

// protectPostgres makes the table "register" refuse writes without the fence of the row's resource.
func (r *faultRun) protectPostgres(p *testenv.Postgres, db string) {
	r.Helper()
	p.Do(r, db, "SELECT fencedstore.protect_by('register', 'resource', '')")
	r.setup.Protected = true
}

func atAddr(t *testing.T, database, addr string) string {
	t.Helper()
	u, err := url.Parse(database)
	if err != nil {
		t.Fatal(err)
	}
	u.Host = addr
	return u.String()
}
