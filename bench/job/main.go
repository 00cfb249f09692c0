// Command job measures a whole job: acquire a lock, update one row, release the lock. It has four
// scenarios. SETTING=local, remote, overload or periodic in the environment selects one of them.
//
// In the local scenario, each row has its own lock, so there is no contention. Clients have default
// options, the pool has 16 connections, and every commit is synced to disk. The variants are:
//
//	setnx     SET NX, a plain UPDATE, and a script that releases
//	fenced    Locker.Do with a Store: acquire, claim, Store.Exec, release
//	redsync   as setnx, through redsync
//	advisory  BEGIN, pg_advisory_xact_lock, UPDATE, COMMIT
//	batched   pg_advisory_xact_lock and UPDATE in one batch
//
// setnx and redsync do not stop a paused holder. An advisory lock covers only one transaction.
//
// The remote scenario adds 1 ms to each round trip to Redis or Postgres, and 2 ms to each commit.
// One caller runs a SELECT and an UPDATE under the lock:
//
//	sql_pgx    database/sql on pgx's driver, through postgres.NewConnector
//	sqltx_pgx  the same in one transaction
//	sql_pq     database/sql on lib/pq, through postgres.NewConnector
//	repo       pgx, through Store.Repo
//
// Each is compared with setnx_NAME, the same job under SET NX on the unwrapped driver.
//
// Both scenarios also compare SET NX, Do and DoTx on a transaction with a SELECT and an UPDATE.
//
// In the overload scenario, one lock gets more requests than it can serve. The requests arrive at
// random times, have a deadline, and use database/sql on pgx's driver:
//
//	redsync   with its default retries
//	maxwait   Locker.Do with a MaxWait of half the deadline
//	default   Locker.Do with default options
//
// The periodic scenario counts the claims and the requests to Redis of a healthy job of Locker.Every.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/bench/internal/database"
	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	poolSize   = 16
	maxWorkers = 64
	rowsEach   = 100

	tables = `CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL) WITH (fillfactor = 50);
		INSERT INTO account SELECT n, 0 FROM generate_series(0, %d) n`
)

func main() { rounds.Main(run) }

func run(ctx context.Context, p *rounds.Program) error {
	switch setting := os.Getenv("SETTING"); setting {
	case "local":
		return runLocal(ctx, p)
	case "remote":
		return runRemote(ctx, p)
	case "overload":
		return runOverload(ctx, p)
	case "periodic":
		return runPeriodic(ctx, p)
	case "":
		if err := runLocal(ctx, p); err != nil {
			return err
		}
		if err := runRemote(ctx, p); err != nil {
			return err
		}
		if err := runOverload(ctx, p); err != nil {
			return err
		}
		return runPeriodic(ctx, p)
	default:
		return fmt.Errorf("SETTING is %q, want local, remote, overload or periodic", setting)
	}
}

func runLocal(ctx context.Context, p *rounds.Program) (err error) {
	pg, err := database.Start(ctx, fmt.Sprintf(tables, maxWorkers*rowsEach-1))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pg.Stop()) }()
	server, err := testenv.StartRedis("--save", "", "--appendonly", "no")
	if err != nil {
		return err
	}
	rdb := redis.NewClient(&redis.Options{Addr: server.DirectAddr()})
	defer func() { err = errors.Join(err, rdb.Close(), server.Stop()) }()
	config, err := pgxpool.ParseConfig(pg.DirectURL("postgres"))
	if err != nil {
		return err
	}
	config.MaxConns, config.MinConns = poolSize, poolSize
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()
	j, err := newJobs(rdb, pool)
	if err != nil {
		return err
	}
	if err := errors.Join(compare(ctx, p, j), j.verify(ctx), j.locker.Close()); err != nil {
		return err
	}
	return withTxJobs(ctx, rdb, pool, func(j *txJobs) error { return j.compareLocal(ctx, p) })
}

func compare(ctx context.Context, p *rounds.Program, j *jobs) error {
	for _, workers := range []int{1, maxWorkers} {
		r, err := p.Compare(ctx, rounds.Plan{
			Name:   fmt.Sprintf("lock, update one row, unlock; goroutines: %d", workers),
			Rounds: rounds.Pick(p, 40, 10), Slice: 250 * time.Millisecond, Workers: workers,
		}, j.variants()...)
		if err != nil {
			return err
		}
		versus := func(base string) rounds.Spread { return r.Ratio(rounds.PerSecond, "fenced", base) }
		p.Printf("throughput of fenced: %.2f of redsync, %.2f of advisory, %.2f of batched\n",
			versus("redsync").Mid, versus("advisory").Mid, versus("batched").Mid)
		if workers == 1 {
			p.Report.AtLeast("job_vs_setnx_1", versus("setnx"), 0.45)
		} else {
			p.Report.AtLeast("job_vs_setnx_64", versus("setnx"), 0.75)
			p.Report.AtLeast("job_vs_advisory_64", versus("advisory"), 1)
		}
	}
	return nil
}
