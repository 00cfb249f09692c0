package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/bench/internal/database"
	"github.com/fenced-go/fenced/bench/internal/distant"
	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/internal/testenv"
)

const commitDelay = 2 * time.Millisecond

func runRemote(ctx context.Context, p *rounds.Program) (err error) {
	// Simulate slow commits with commit_delay. commit_siblings=0 makes Postgres apply the delay
	// even if no other transaction is open. The delay also needs fsync, which Start turns on.
	pg, err := database.Start(ctx, fmt.Sprintf(tables, rowsEach-1),
		fmt.Sprintf("commit_delay=%d", commitDelay.Microseconds()), "commit_siblings=0")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pg.Stop()) }()
	server, err := testenv.StartRedis("--save", "", "--appendonly", "no")
	if err != nil {
		return err
	}
	rdb := redis.NewClient(&redis.Options{Addr: server.DirectAddr(), Dialer: distant.Dial})
	defer func() { err = errors.Join(err, rdb.Close(), server.Stop()) }()
	j := &remoteJobs{rdb: rdb}
	defer func() { err = errors.Join(err, j.close()) }()
	if err := j.open(ctx, pg.DirectURL("postgres")); err != nil {
		return err
	}
	if err := checkLatency(ctx, p, rdb, j.pool); err != nil {
		return err
	}
	if err := errors.Join(compareRemote(ctx, p, j), verifyUpdates(ctx, j.pool, j.done)); err != nil {
		return err
	}
	return withTxJobs(ctx, rdb, j.pool, func(j *txJobs) error { return j.compareRemote(ctx, p) })
}

// checkLatency prints the duration of a round trip and of a commit. It fails if the simulated
// delays have no effect.
func checkLatency(ctx context.Context, p *rounds.Program, rdb *redis.Client, pool *pgxpool.Pool) error {
	exec := func(sql string) func() error {
		return func() error { _, err := pool.Exec(ctx, sql); return err }
	}
	p.Printf("\nthe remote setting, at its fastest:\n")
	for _, probe := range []struct {
		name  string
		least time.Duration
		call  func() error
	}{
		{"a round trip to Redis", distant.RoundTrip, func() error { return rdb.Ping(ctx).Err() }},
		{"a round trip to Postgres", distant.RoundTrip, exec("SELECT 1")},
		{"a round trip with a commit", distant.RoundTrip + commitDelay, exec("UPDATE account SET balance = balance WHERE id = 0")},
	} {
		took, err := fastest(probe.call)
		if err != nil {
			return err
		}
		if took < probe.least {
			return fmt.Errorf("%s took %v, want at least %v", probe.name, took, probe.least)
		}
		p.Printf("  %s takes %v\n", probe.name, took.Round(10*time.Microsecond))
	}
	return nil
}

func fastest(call func() error) (time.Duration, error) {
	best := time.Hour
	for range 50 {
		began := time.Now()
		if err := call(); err != nil {
			return 0, err
		}
		best = min(best, time.Since(began))
	}
	return best, nil
}

func compareRemote(ctx context.Context, p *rounds.Program, j *remoteJobs) error {
	r, err := p.Compare(ctx, rounds.Plan{
		Name:   "lock, read and update one row, unlock; a round trip of 1 ms, a commit of 2 ms",
		Rounds: rounds.Pick(p, 40, 6), Slice: 200 * time.Millisecond, Workers: 1,
	}, j.variants...)
	if err != nil {
		return err
	}
	report := func(name string, goal float64) {
		p.Report.AtLeast("remote_"+name, r.Ratio(rounds.PerSecond, name, "setnx_"+name), goal)
	}
	report("sql_pgx", 0.44)
	report("sqltx_pgx", 0.7)
	report("sql_pq", 0.43)
	report("repo", 0.6)
	return nil
}
