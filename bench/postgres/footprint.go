package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"sync"
	"text/tabwriter"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/internal/testenv"
)

// footprint is the average storage cost of one write in Postgres.
type footprint struct {
	wal        float64 // WAL bytes
	versions   float64 // new row versions in the tables that store fences
	multixacts float64
}

// footprints prints the storage cost of a write. Checking the fence should add nothing to the cost
// of a plain UPDATE.
func footprints(ctx context.Context, p *rounds.Program, server *testenv.Postgres) error {
	b, err := connect(ctx, server.DirectURL("postgres"), most, false)
	if err != nil {
		return err
	}
	defer b.close()
	names := []string{"update", "exec", "share", "upsert", "claim"}
	do := map[string]func(context.Context, int) error{
		"update": b.update, "exec": b.exec, "share": b.share, "upsert": b.upsert, "claim": b.claim,
	}
	least := map[string]footprint{}
	for range rounds.Pick(p, 7, 3) {
		for _, name := range names {
			alone, aloneErr := b.leaves(ctx, do[name], 1)
			got, err := b.leaves(ctx, do[name], most)
			if err := errors.Join(aloneErr, err); err != nil {
				return fmt.Errorf("footprint of %s: %w", name, err)
			}
			// Concurrent sessions and background work inflate the WAL at random. So use the figure
			// from a single connection, and keep the lowest of all rounds.
			got.wal = alone.wal
			if before, ok := least[name]; ok {
				got.wal = math.Min(got.wal, before.wal)
				got.multixacts = math.Max(got.multixacts, before.multixacts)
			}
			least[name] = got
		}
	}
	guard, plain := least["exec"], least["update"]
	p.Report.AtMost("guard_wal_bytes", exact(math.Round(guard.wal-plain.wal)), 0)
	p.Report.AtMost("guard_row_versions", exact(guard.versions), 0)
	p.Report.AtMost("guard_multixacts", exact(guard.multixacts), 0)
	return writeFootprints(os.Stdout, names, least)
}

func exact(v float64) rounds.Spread { return rounds.Spread{Low: v, Mid: v, High: v} }

// writes is the number of writes, by all workers together, over which a storage cost is averaged.
const writes = 40 * most

// leaves measures the average storage cost of one call of do().
func (b *bank) leaves(ctx context.Context, do func(context.Context, int) error, workers int) (f footprint, err error) {
	pool := b.pool
	var multixacts, wal, versions [2]float64
	if multixacts[0], err = nextMultixact(ctx, pool); err != nil {
		return f, err
	}
	// Only the second pass counts for the WAL size. The first follows a checkpoint, so Postgres
	// logs whole pages.
	for i := range 2 {
		b.row = [most]int{}
		if err := together(ctx, do, workers); err != nil {
			return f, err
		}
		if wal[i], versions[i], err = written(ctx, pool); err != nil {
			return f, err
		}
	}
	if multixacts[1], err = nextMultixact(ctx, pool); err != nil {
		return f, err
	}
	return footprint{
		wal:        (wal[1] - wal[0]) / writes,
		versions:   (versions[1] - versions[0]) / writes,
		multixacts: (multixacts[1] - multixacts[0]) / (2 * writes),
	}, nil
}

func together(ctx context.Context, do func(context.Context, int) error, workers int) error {
	errs := make(chan error, workers)
	var all sync.WaitGroup
	for worker := range workers {
		all.Go(func() {
			for range writes / workers {
				if err := do(ctx, worker); err != nil {
					errs <- err
					return
				}
			}
		})
	}
	all.Wait()
	close(errs)
	return <-errs
}

// written returns the WAL position and the number of updates to the fence tables. Sessions report
// their statistics lazily, so it first makes each session flush them.
func written(ctx context.Context, pool *pgxpool.Pool) (wal, versions float64, err error) {
	if err := pool.QueryRow(ctx, "SELECT (pg_current_wal_insert_lsn() - '0/0')::float8").Scan(&wal); err != nil {
		return 0, 0, err
	}
	for _, c := range pool.AcquireAllIdle(ctx) {
		_, flushErr := c.Exec(ctx, "SELECT pg_stat_force_next_flush()")
		c.Release()
		err = errors.Join(err, flushErr)
	}
	if err != nil {
		return 0, 0, err
	}
	const query = "SELECT sum(n_tup_upd)::float8 FROM pg_stat_all_tables" +
		" WHERE schemaname || '.' || relname IN ('fencedstore.fence', 'public.naive')"
	err = pool.QueryRow(ctx, query).Scan(&versions)
	return wal, versions, err
}

// nextMultixact returns the next multixact ID. It forces a checkpoint, because Postgres exposes the
// ID only as of the last checkpoint.
func nextMultixact(ctx context.Context, pool *pgxpool.Pool) (id float64, err error) {
	if _, err := pool.Exec(ctx, "CHECKPOINT"); err != nil {
		return 0, err
	}
	err = pool.QueryRow(ctx, "SELECT next_multixact_id::text::float8 FROM pg_control_checkpoint()").Scan(&id)
	return id, err
}

func writeFootprints(w io.Writer, names []string, least map[string]footprint) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprintf(w, "\nwhat a write leaves behind, connections: %d; for log bytes: 1\n\n", most)
	_, _ = fmt.Fprint(t, "log bytes\tover update\trow versions\tmultixacts\t \n")
	for _, name := range names {
		f := least[name]
		_, _ = fmt.Fprintf(t, "%.0f\t%+.0f\t%.2f\t%.2f\t %s\n", f.wal, f.wal-least["update"].wal, f.versions, f.multixacts, name)
	}
	return t.Flush()
}
