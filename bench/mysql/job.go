package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// wholeJob compares DoTx with a transaction under Do. Both send the same statements.
func wholeJob(ctx context.Context, p *rounds.Program, b *bank) (err error) {
	server, err := testenv.StartRedis("--save", "", "--appendonly", "no")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Stop()) }()
	rdb := redis.NewClient(&redis.Options{Addr: server.DirectAddr()})
	defer func() { err = errors.Join(err, rdb.Close()) }()
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{b.store}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, locker.Close()) }()

	do := func(ctx context.Context, worker int) error {
		return locker.Do(ctx, fmt.Sprint("job/", worker), nil, func(ctx context.Context, _ fencedstore.Fence) error {
			return updateInTx(ctx, b.wrapped, 1+worker)
		})
	}
	doTx := func(ctx context.Context, worker int) error {
		return fencedlock.DoTx(ctx, locker, b.store, []string{fmt.Sprint("job/", worker)}, nil, func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, updateText, 1+worker)
			return err
		})
	}
	r, err := p.Compare(ctx, rounds.Plan{
		Name:   "a lock and one transaction, connections: 1",
		Rounds: rounds.Pick(p, 120, 20), Slice: 50 * time.Millisecond, Workers: 1,
	}, rounds.Variant{Name: "do", Do: do}, rounds.Variant{Name: "dotx", Do: doTx})
	if err != nil {
		return err
	}
	p.Report.AtLeast("mysql_dotx_vs_do", r.Ratio(rounds.PerSecond, "dotx", "do"), 0.95)
	return nil
}
