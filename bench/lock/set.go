package main

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/bench/internal/distant"
	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// set compares acquiring 100 free locks in one call with acquiring a single lock, under simulated
// network latency.
func set(ctx context.Context, p *rounds.Program, addr string) (err error) {
	rdb := redis.NewClient(&redis.Options{Addr: addr, Dialer: distant.Dial})
	defer func() { err = errors.Join(err, rdb.Close()) }()
	locker, err := fencedlock.New(rdb, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, locker.Close()) }()
	names := make([]string, 100)
	for i := range names {
		names[i] = "set/" + strconv.Itoa(i)
	}
	r, err := p.Compare(ctx, rounds.Plan{
		Name:   "acquire and release free names, at a round trip of 1 ms",
		Rounds: rounds.Pick(p, 60, 10), Slice: 100 * time.Millisecond, Workers: 1,
	}, rounds.Variant{Name: "one", Do: func(ctx context.Context, _ int) error {
		return locker.Do(ctx, names[0], nil, func(context.Context, fencedstore.Fence) error { return nil })
	}}, rounds.Variant{Name: "hundred", Do: func(ctx context.Context, _ int) error {
		return locker.DoMany(ctx, names, nil, func(context.Context, []fencedstore.Fence) error { return nil })
	}})
	if err != nil {
		return err
	}
	p.Report.AtMost("set_of_100_vs_one_p50", r.Ratio(rounds.P50, "hundred", "one"), 3)
	return nil
}
