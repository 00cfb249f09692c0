package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"

	"github.com/fenced-go/fenced/bench/internal/database"
	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/internal/testenv"
)

func main() { rounds.Main(run) }

var tables = fmt.Sprintf(accounts, most*rowsEach-1) + naiveTables + shieldedTables + protectTables + policyTables

func run(ctx context.Context, p *rounds.Program) (err error) {
	server, err := database.Start(ctx, tables)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Stop()) }()
	for _, conns := range []int{1, 8, most} {
		if err := throughput(ctx, p, server, conns); err != nil {
			return err
		}
	}
	for _, conns := range rounds.Pick(p, []int{1, 8, most}, nil) { // skipped in a quick run
		if err := manyResources(ctx, p, server, conns); err != nil {
			return err
		}
	}
	if err := footprints(ctx, p, server); err != nil {
		return err
	}
	if err := triggers(ctx, p, server); err != nil {
		return err
	}
	if err := connector(ctx, p, server); err != nil {
		return err
	}
	return latency(ctx, p, server)
}

// connect opens a pool of conns connections, and prepares the benchmark on it. If spread is true,
// each row has its own fence; otherwise all rows share one.
func connect(ctx context.Context, url string, conns int, spread bool) (*bank, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.MaxConns, config.MinConns = int32(conns), int32(conns)
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	b, err := newBank(ctx, pool, spread)
	if err != nil {
		pool.Close()
		return nil, err
	}
	if b.clerks, err = clerks(ctx, config); err != nil {
		pool.Close()
		return nil, err
	}
	return b, nil
}

func (b *bank) close() {
	b.clerks.Close()
	b.pool.Close()
}

func throughput(ctx context.Context, p *rounds.Program, server *testenv.Postgres, conns int) error {
	b, err := connect(ctx, server.DirectURL("postgres"), conns, false)
	if err != nil {
		return err
	}
	defer b.close()
	r, err := p.Compare(ctx, rounds.Plan{
		Name:   fmt.Sprintf("one row in one transaction, connections: %d", conns),
		Rounds: rounds.Pick(p, 60, 15), Slice: 100 * time.Millisecond, Workers: conns,
	}, p.InQuick(append(b.variants(), b.protected()...), "update", "tx", "exec", "intx", "claim", "upsert")...)
	if err != nil {
		return err
	}
	named := func(what string) string { return fmt.Sprintf("%s_%d", what, conns) }
	perSecond := func(name, base string) rounds.Spread { return r.Ratio(rounds.PerSecond, name, base) }
	p.Report.AtLeast(named("exec_vs_update"), perSecond("exec", "update"), map[int]float64{1: 0.85, 8: 0.75, most: 0.65}[conns])
	p.Report.AtLeast(named("exec_vs_tx"), perSecond("exec", "tx"), 1)
	p.Report.AtLeast(named("intx_vs_tx"), perSecond("intx", "tx"), 0.7)
	p.Report.AtLeast(named("claim_vs_update"), perSecond("claim", "update"), 0.55)
	if conns == most {
		p.Report.AtLeast(named("exec_vs_upsert"), perSecond("exec", "upsert"), 4)
	}
	return nil
}

// manyResources measures throughput with a separate fence for each row, so that concurrent writes
// never check the same fence.
func manyResources(ctx context.Context, p *rounds.Program, server *testenv.Postgres, conns int) error {
	b, err := connect(ctx, server.DirectURL("postgres"), conns, true)
	if err != nil {
		return err
	}
	defer b.close()
	_, err = p.Compare(ctx, rounds.Plan{
		Name:   fmt.Sprintf("each of %d rows is a resource, connections: %d", most*rowsEach, conns),
		Rounds: 40, Slice: 100 * time.Millisecond, Workers: conns,
	}, b.variants()...)
	return err
}

// oneWay is the simulated network delay in each direction.
const oneWay = 500 * time.Microsecond

func latency(ctx context.Context, p *rounds.Program, server *testenv.Postgres) error {
	b, err := connect(ctx, server.URL("postgres"), 1, false)
	if err != nil {
		return err
	}
	defer b.close()
	server.Proxy.Delay(oneWay)
	defer server.Proxy.Heal()
	r, err := p.Compare(ctx, rounds.Plan{
		Name:   "the same over a network that adds 1 ms or more, connections: 1",
		Rounds: rounds.Pick(p, 60, 10), Slice: 100 * time.Millisecond, Workers: 1,
	}, p.InQuick(append(b.variants(), rounds.Variant{Name: "ping", Do: b.ping}), "ping", "update", "tx", "exec", "intx")...)
	if err != nil {
		return err
	}
	p.Report.AtMost("exec_vs_update_p50_1ms", r.Ratio(rounds.P50, "exec", "update"), 1.1)
	p.Report.AtMost("intx_vs_tx_p50_1ms", r.Ratio(rounds.P50, "intx", "tx"), 1.05)
	return nil
}
