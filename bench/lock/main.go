package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/internal/testenv"
)

func main() {
	if isWorker() {
		if err := work(os.Stdin, os.Stdout); err != nil {
			_, _ = fmt.Fprintln(os.Stderr, "bench worker:", err)
			os.Exit(1)
		}
		return
	}
	rounds.Main(run)
}

// many is the number of goroutines in the concurrent benchmark.
const many = 64

func run(ctx context.Context, p *rounds.Program) (err error) {
	server, err := testenv.StartRedis("--save", "", "--appendonly", "no")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Stop()) }()
	if os.Getenv("SLOTS") == "1" {
		return slots(ctx, p, server.DirectAddr())
	}
	s := &scene{ctx: ctx, addr: server.DirectAddr()}
	defer func() { err = errors.Join(err, s.close()) }()
	if err := s.build(); err != nil {
		return err
	}
	if err := lone(ctx, p, s); err != nil {
		return err
	}
	if err := crowd(ctx, p, s); err != nil {
		return err
	}
	if err := set(ctx, p, s.addr); err != nil {
		return err
	}
	if err := contest(ctx, p, s.addr); err != nil {
		return err
	}
	if err := slots(ctx, p, s.addr); err != nil {
		return err
	}
	return held(ctx, p, s.addr)
}

func lone(ctx context.Context, p *rounds.Program, s *scene) error {
	r, err := p.Compare(ctx, rounds.Plan{
		Name:   "acquire and release a free name",
		Rounds: rounds.Pick(p, 400, 60), Slice: 20 * time.Millisecond, Workers: 1,
	}, s.variants...)
	if err != nil {
		return err
	}
	p.Report.AtMost("pair_vs_bare_p50", r.Ratio(rounds.P50, "fenced", "bare"), 1.1)
	p.Report.AtMost("pair_vs_redislock_p50", r.Ratio(rounds.P50, "fenced", "redislock"), 1)
	p.Report.AtMost("pair_vs_redsync_p50", r.Ratio(rounds.P50, "fenced", "redsync"), 1)
	p.Report.AtMost("pair_vs_rueidislock_p50", r.Ratio(rounds.P50, "fenced", "rueidislock"), 1)
	return nil
}

func crowd(ctx context.Context, p *rounds.Program, s *scene) error {
	r, err := p.Compare(ctx, rounds.Plan{
		Name:   "the same, each goroutine with a name of its own",
		Rounds: rounds.Pick(p, 40, 6), Slice: 200 * time.Millisecond, Workers: many,
	}, s.variants...)
	if err != nil {
		return err
	}
	p.Report.AtLeast("pairs_per_second_64_vs_redislock", r.Ratio(rounds.PerSecond, "fenced", "redislock"), 2)
	return nil
}

// scene holds the variants of the uncontended benchmarks. Each variant has its own Redis client.
type scene struct {
	ctx      context.Context
	addr     string
	variants []rounds.Variant
	closers  []func() error
}

func (s *scene) build() error {
	if err := load(s.ctx, s.client()); err != nil {
		return err
	}
	s.add("bare", bare(s.client()))
	s.add("incr", incr(s.client()))
	s.add("bare-boxed", bareBoxed(s.client()))
	ours, closeOurs, err := fenced(s.client())
	if err != nil {
		return err
	}
	s.add("fenced", ours)
	s.closers = append(s.closers, closeOurs)
	s.add("redislock", bsm(s.client()))
	s.add("redsync", redsyncPair(s.client()))
	rueidis, closeRueidis, err := rueidisPair(s.ctx, s.addr)
	if err != nil {
		return err
	}
	s.add("rueidislock", rueidis)
	s.closers = append(s.closers, closeRueidis)
	return nil
}

func (s *scene) client() *redis.Client {
	rdb := redis.NewClient(&redis.Options{Addr: s.addr})
	s.closers = append(s.closers, rdb.Close)
	return rdb
}

func (s *scene) add(variant string, do pair) {
	names := make([]string, many)
	for i := range names {
		names[i] = fmt.Sprintf("%s:%d", variant, i)
	}
	s.variants = append(s.variants, rounds.Variant{
		Name: variant,
		Do:   func(ctx context.Context, worker int) error { return do(ctx, names[worker]) },
	})
}

func (s *scene) close() error { return rounds.CloseAll(s.closers) }
