package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

const hotWorkers = 8

// txJobs holds the clients for comparing several kinds of lock, all with default options. Each job
// takes a lock, and runs one transaction with a SELECT and an UPDATE.
type txJobs struct {
	rdb           *redis.Client
	pool          *pgxpool.Pool
	bare, wrapped *sql.DB
	store         *postgres.Store
	sqlStore      *postgres.SQLStore
	locker        *fencedlock.Locker
	done          atomic.Int64
}

func withTxJobs(ctx context.Context, rdb *redis.Client, pool *pgxpool.Pool, compare func(*txJobs) error) (err error) {
	if _, err := pool.Exec(ctx, "UPDATE account SET balance = 0"); err != nil {
		return err
	}
	inner := stdlib.GetConnector(*pool.Config().ConnConfig)
	connector, err := postgres.NewConnector(inner, nil)
	if err != nil {
		return err
	}
	j := &txJobs{rdb: rdb, pool: pool, bare: sql.OpenDB(inner), wrapped: sql.OpenDB(connector)}
	defer func() { err = errors.Join(err, j.bare.Close(), j.wrapped.Close()) }()
	if j.store, err = postgres.New(pool, nil); err != nil {
		return err
	}
	if j.sqlStore, err = postgres.NewSQL(j.wrapped, nil); err != nil {
		return err
	}
	if j.locker, err = fencedlock.New(rdb, nil); err != nil {
		return err
	}
	return errors.Join(compare(j), verifyUpdates(ctx, pool, int(j.done.Load())), j.locker.Close())
}

func (j *txJobs) setnx(ctx context.Context, row int) error {
	return withSetNX(ctx, j.rdb, lockName(row), func() error {
		return pgx.BeginFunc(ctx, j.pool, func(tx pgx.Tx) error { return pgxWork(tx)(ctx, row) })
	})
}

func (j *txJobs) do(ctx context.Context, row int) error {
	opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{j.store}}
	return j.locker.Do(ctx, lockName(row), opts, func(ctx context.Context, f fencedstore.Fence) error {
		return j.store.InTx(ctx, f, func(tx pgx.Tx) error { return pgxWork(tx)(ctx, row) })
	})
}

func (j *txJobs) doTx(ctx context.Context, row int) error {
	return fencedlock.DoTx(ctx, j.locker, j.store, []string{lockName(row)}, nil, func(ctx context.Context, tx pgx.Tx) error {
		return pgxWork(tx)(ctx, row)
	})
}

func (j *txJobs) advisory(ctx context.Context, row int) error {
	return pgx.BeginFunc(ctx, j.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, lockSQL, row); err != nil {
			return err
		}
		return pgxWork(tx)(ctx, row)
	})
}

func (j *txJobs) setnxSQL(ctx context.Context, row int) error {
	return withSetNX(ctx, j.rdb, lockName(row), func() error { return sqlTxWork(j.bare)(ctx, row) })
}

func (j *txJobs) doTxSQL(ctx context.Context, row int) error {
	return fencedlock.DoTx(ctx, j.locker, j.sqlStore, []string{lockName(row)}, nil, func(ctx context.Context, tx *sql.Tx) error {
		return sqlWork(tx)(ctx, row)
	})
}

func (j *txJobs) spread(name string, job work) rounds.Variant {
	return rounds.Variant{Name: name, Do: func(ctx context.Context, worker int) error {
		return job(ctx, worker*rowsEach+int(j.done.Add(1)%rowsEach))
	}}
}

func (j *txJobs) hot(name string, job work) rounds.Variant {
	return rounds.Variant{Name: name, Do: func(ctx context.Context, _ int) error {
		j.done.Add(1)
		return job(ctx, 0)
	}}
}

func txPlan(p *rounds.Program, setting string, workers int) rounds.Plan {
	return rounds.Plan{
		Name:   fmt.Sprintf("one transaction that reads and updates a row; %s; goroutines: %d", setting, workers),
		Rounds: rounds.Pick(p, 30, 6), Slice: 200 * time.Millisecond, Workers: workers,
	}
}

func (j *txJobs) compareLocal(ctx context.Context, p *rounds.Program) error {
	for _, workers := range []int{1, maxWorkers} {
		r, err := p.Compare(ctx, txPlan(p, "loopback", workers), j.spread("setnx", j.setnx), j.spread("do", j.do), j.spread("dotx", j.doTx))
		if err != nil {
			return err
		}
		ofSetNX := r.Ratio(rounds.PerSecond, "dotx", "setnx")
		p.Printf("throughput of SET NX: %.2f by Do, %.2f by DoTx\n", r.Ratio(rounds.PerSecond, "do", "setnx").Mid, ofSetNX.Mid)
		if workers == 1 {
			p.Report.AtLeast("dotx_vs_setnx_1", ofSetNX, 0.65)
		} else {
			p.Report.AtLeast("dotx_vs_do_64", r.Ratio(rounds.PerSecond, "dotx", "do"), 1)
		}
	}
	return nil
}

func (j *txJobs) compareRemote(ctx context.Context, p *rounds.Program) error {
	r, err := p.Compare(ctx, txPlan(p, "remote", 1), j.spread("setnx", j.setnx), j.spread("do", j.do), j.spread("dotx", j.doTx),
		j.spread("advisory", j.advisory), j.spread("setnx_sql", j.setnxSQL), j.spread("dotx_sql", j.doTxSQL))
	if err != nil {
		return err
	}
	p.Printf("throughput of SET NX: %.2f by Do, %.2f by an advisory lock\n",
		r.Ratio(rounds.PerSecond, "do", "setnx").Mid, r.Ratio(rounds.PerSecond, "advisory", "setnx").Mid)
	p.Report.AtLeast("remote_dotx_pgx", r.Ratio(rounds.PerSecond, "dotx", "setnx"), 0.92)
	p.Report.AtLeast("remote_dotx_sql", r.Ratio(rounds.PerSecond, "dotx_sql", "setnx_sql"), 0.92)
	r, err = p.Compare(ctx, txPlan(p, "remote, one name", hotWorkers), j.hot("do", j.do), j.hot("dotx", j.doTx))
	if err != nil {
		return err
	}
	p.Report.AtLeast("remote_dotx_vs_do_hot", r.Ratio(rounds.PerSecond, "dotx", "do"), 1.4)
	return nil
}
