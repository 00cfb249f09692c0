package main

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/bench/internal/distant"
	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

const (
	readSQL  = "SELECT balance FROM account WHERE id = $1"
	writeSQL = "UPDATE account SET balance = $2 WHERE id = $1"
)

// work is the body of a job: it reads a row's balance and writes it back incremented.
type work func(ctx context.Context, row int) error

type remoteJobs struct {
	rdb      *redis.Client
	pool     *pgxpool.Pool
	variants []rounds.Variant
	closers  []func() error
	done     int
}

func (j *remoteJobs) open(ctx context.Context, url string) error {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return err
	}
	config.ConnConfig.DialFunc = distant.Dial
	pqConnector, err := pq.NewConnector(url)
	if err != nil {
		return err
	}
	pqConnector.Dialer(pqDialer{})
	return errors.Join(
		j.addSQL("sql_pgx", stdlib.GetConnector(*config.ConnConfig), func(db *sql.DB) work { return sqlWork(db) }),
		j.addSQL("sqltx_pgx", stdlib.GetConnector(*config.ConnConfig), sqlTxWork),
		j.addSQL("sql_pq", pqConnector, func(db *sql.DB) work { return sqlWork(db) }),
		j.addRepo(ctx, config),
	)
}

func (j *remoteJobs) addSQL(name string, inner driver.Connector, workOn func(*sql.DB) work) error {
	connector, err := postgres.NewConnector(inner, nil)
	if err != nil {
		return err
	}
	bare, wrapped := sql.OpenDB(inner), sql.OpenDB(connector)
	j.closers = append(j.closers, bare.Close, wrapped.Close)
	store, err := postgres.NewSQL(wrapped, nil)
	if err != nil {
		return err
	}
	return j.addPair(name, store, workOn(bare), workOn(wrapped))
}

func (j *remoteJobs) addRepo(ctx context.Context, config *pgxpool.Config) (err error) {
	if j.pool, err = pgxpool.NewWithConfig(ctx, config); err != nil {
		return err
	}
	j.closers = append(j.closers, func() error { j.pool.Close(); return nil })
	store, err := postgres.New(j.pool, nil)
	if err != nil {
		return err
	}
	return j.addPair("repo", store, pgxWork(j.pool), pgxWork(store.RepoWith(nil)))
}

// addPair adds a fenced variant and its baseline. The baseline uses a plain SET NX lock.
func (j *remoteJobs) addPair(name string, store fencedstore.Claimer, bare, guarded work) error {
	locker, err := fencedlock.New(j.rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	if err != nil {
		return err
	}
	j.closers = append(j.closers, locker.Close)
	j.add("setnx_"+name, func(ctx context.Context, row int) error {
		return withSetNX(ctx, j.rdb, lockName(row), func() error { return bare(ctx, row) })
	})
	j.add(name, func(ctx context.Context, row int) error {
		return locker.Do(ctx, lockName(row), nil, func(ctx context.Context, _ fencedstore.Fence) error { return guarded(ctx, row) })
	})
	return nil
}

func (j *remoteJobs) add(name string, job func(ctx context.Context, row int) error) {
	j.variants = append(j.variants, rounds.Variant{Name: name, Do: func(ctx context.Context, _ int) error {
		j.done++
		return job(ctx, j.done%rowsEach)
	}})
}

func (j *remoteJobs) close() error { return rounds.CloseAll(j.closers) }

func pgxWork(db postgres.DBTX) work {
	return func(ctx context.Context, row int) error {
		var balance int64
		if err := db.QueryRow(ctx, readSQL, row).Scan(&balance); err != nil {
			return err
		}
		_, err := db.Exec(ctx, writeSQL, row, balance+1)
		return err
	}
}

type sqlHandle interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

func sqlWork(db sqlHandle) work {
	return func(ctx context.Context, row int) error {
		var balance int64
		if err := db.QueryRowContext(ctx, readSQL, row).Scan(&balance); err != nil {
			return err
		}
		_, err := db.ExecContext(ctx, writeSQL, row, balance+1)
		return err
	}
}

func sqlTxWork(db *sql.DB) work {
	return func(ctx context.Context, row int) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		if err := sqlWork(tx)(ctx, row); err != nil {
			return err
		}
		return tx.Commit()
	}
}

// pqDialer adapts [distant.Dial] to lib/pq's Dialer interface.
type pqDialer struct{}

func (pqDialer) Dial(network, addr string) (net.Conn, error) {
	return distant.Dial(context.Background(), network, addr)
}

func (pqDialer) DialTimeout(network, addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return distant.Dial(ctx, network, addr)
}
