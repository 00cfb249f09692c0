package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/retry"
	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	jobPeriod = time.Second
	jobLength = 50 * time.Millisecond // long enough for all other replicas to queue
)

// periodicCounts are the totals of all replicas of one job.
type periodicCounts struct{ runs, claims, requests atomic.Int64 }

func (*periodicCounts) DialHook(next redis.DialHook) redis.DialHook { return next }

func (c *periodicCounts) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		c.requests.Add(1)
		return next(ctx, cmd)
	}
}

func (c *periodicCounts) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		c.requests.Add(int64(len(cmds)))
		return next(ctx, cmds)
	}
}

func runPeriodic(ctx context.Context, p *rounds.Program) (err error) {
	server, err := testenv.StartRedis("--save", "", "--appendonly", "no")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Stop()) }()
	for _, replicas := range []int{1, 30} {
		if err := measurePeriodic(ctx, p, server.DirectAddr(), replicas); err != nil {
			return err
		}
	}
	return nil
}

func measurePeriodic(ctx context.Context, p *rounds.Program, addr string, replicas int) error {
	var counts periodicCounts
	store := memstore.New()
	running, stop := context.WithCancel(ctx)
	errs := make([]error, replicas)
	var wg sync.WaitGroup
	for i := range replicas {
		wg.Go(func() { errs[i] = runReplica(running, addr, fmt.Sprint("periodic/", replicas), store, &counts) })
	}
	// Count from the middle of a period to the middle of the next, once the connections are open.
	middle := time.Now().Truncate(jobPeriod).Add(2*jobPeriod + jobPeriod/2)
	var claims, requests []float64
	for round := range 1 + rounds.Pick(p, 20, 3) {
		retry.Wait(ctx, time.Until(middle.Add(time.Duration(round)*jobPeriod)))
		runs, claimed, sent := counts.runs.Swap(0), counts.claims.Swap(0), counts.requests.Swap(0)
		if round > 0 && runs > 0 {
			claims = append(claims, float64(claimed)/float64(runs))
			requests = append(requests, float64(sent)/float64(runs)/float64(replicas))
		}
	}
	stop()
	wg.Wait()
	if err := errors.Join(errors.Join(errs...), ctx.Err()); err != nil {
		return err
	}
	if len(claims) == 0 {
		return errors.New("the periodic job has not run")
	}
	p.Report.AtMost(fmt.Sprint("every_claims_per_run_", replicas), rounds.SpreadOf(claims), 1)
	p.Report.AtMost(fmt.Sprint("every_requests_per_replica_", replicas), rounds.SpreadOf(requests), 11)
	return nil
}

// runReplica runs the job with a client and a Locker of its own, until ctx ends.
func runReplica(ctx context.Context, addr, resource string, store fencedstore.Claimer, counts *periodicCounts) error {
	rdb := redis.NewClient(&redis.Options{Addr: addr})
	defer func() { _ = rdb.Close() }()
	rdb.AddHook(counts)
	hooks := &fencedlock.Hooks{Claimed: func(context.Context, fencedstore.Fence, int, time.Duration) { counts.claims.Add(1) }}
	quiet := slog.New(slog.DiscardHandler) // each replica would log its first start
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}, Hooks: hooks, Logger: quiet})
	if err != nil {
		return err
	}
	job := fencedlock.Job{Name: "count", Period: jobPeriod}
	err = locker.Every(ctx, resource, job, nil, func(ctx context.Context, _ fencedstore.Fence, _ time.Time) error {
		counts.runs.Add(1)
		retry.Wait(ctx, jobLength)
		return nil
	})
	if errors.Is(err, context.Canceled) {
		err = nil
	}
	return errors.Join(err, locker.Close())
}
