package main

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedstore/redisstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func compareRedis(ctx context.Context, p *rounds.Program) (err error) {
	server, err := testenv.StartRedis("--save", "", "--appendonly", "no")
	if err != nil {
		return err
	}
	rdb := redis.NewClient(&redis.Options{Addr: server.DirectAddr()})
	defer func() { err = errors.Join(err, rdb.Close(), server.Stop()) }()
	s, err := redisstore.New(rdb, nil)
	if err == nil {
		err = s.Claim(ctx, fence)
	}
	if err != nil {
		return err
	}
	value := make([]byte, 100)
	floor := redis.NewScript("return redis.call('SET', KEYS[1], ARGV[1])")
	r, err := p.Compare(ctx, plan(p, "SET of 100 bytes", 1),
		rounds.Variant{Name: "bare", Do: func(ctx context.Context, _ int) error { return rdb.Set(ctx, "k", value, 0).Err() }},
		rounds.Variant{Name: "script", Do: func(ctx context.Context, _ int) error { return floor.Run(ctx, rdb, []string{"k"}, value).Err() }},
		rounds.Variant{Name: "fenced", Do: func(ctx context.Context, _ int) error {
			return s.Pipelined(ctx, fence, func(p redis.Pipeliner) error { return p.Set(ctx, "k", value, 0).Err() })
		}},
	)
	if err != nil {
		return err
	}
	p.Printf("a script that only runs SET: %.2f of bare\n", r.Ratio(rounds.PerSecond, "script", "bare").Mid)
	p.Report.AtLeast("redis_set_vs_bare", r.Ratio(rounds.PerSecond, "fenced", "bare"), 0.7)
	return nil
}
