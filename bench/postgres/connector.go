package main

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/lockedcall"
	"github.com/fenced-go/fenced/internal/testenv"
)

// connector measures the overhead of postgres.OpenSQL over the unwrapped driver. It turns off
// synchronous_commit, because disk waits would hide that overhead.
func connector(ctx context.Context, p *rounds.Program, server *testenv.Postgres) (err error) {
	url := server.DirectURL("postgres") + "&synchronous_commit=off"
	bare, bareErr := sql.Open("pgx", url)
	wrapped, wrappedErr := postgres.OpenSQL("pgx", url, nil)
	if err := errors.Join(bareErr, wrappedErr); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bare.Close(), wrapped.Close()) }()
	store, err := postgres.NewSQL(wrapped, nil)
	if err != nil {
		return err
	}
	f := fence("connector")
	if err := store.Claim(ctx, f); err != nil {
		return err
	}
	r, err := p.Compare(ctx, rounds.Plan{
		Name:   "database/sql without fsync, connections: 1",
		Rounds: rounds.Pick(p, 400, 60), Slice: 10 * time.Millisecond, Workers: 1,
	}, sqlVariants(bare, wrapped, f)...)
	if err != nil {
		return err
	}
	p.Report.AtLeast("connector_unfenced_vs_bare", r.Ratio(rounds.PerSecond, "unfenced", "driver"), 0.97)
	p.Report.AtLeast("connector_tx_vs_guardsql", r.Ratio(rounds.PerSecond, "wrapped", "guardsql"), 0.95)
	return besideAJob(ctx, p, wrapped)
}

// besideAJob measures the search for a dropped context, which an unfenced write pays while any job
// runs. WithoutFences skips that search.
func besideAJob(ctx context.Context, p *rounds.Program, wrapped *sql.DB) error {
	jobEnd := make(chan struct{})
	defer close(jobEnd)
	go lockedcall.Run(ctx, func() { <-jobEnd })

	rows := &bank{}
	variant := func(ctx context.Context, name string, depth int) rounds.Variant {
		return rounds.Variant{Name: name, Do: func(context.Context, int) error {
			return atDepth(depth, func() error {
				_, err := wrapped.ExecContext(ctx, updateText, rows.id(0))
				return err
			})
		}}
	}
	skipped := fencedstore.WithoutFences(ctx)
	r, err := p.Compare(ctx, rounds.Plan{
		Name:   "database/sql beside a job, without fsync, connections: 1",
		Rounds: rounds.Pick(p, 400, 60), Slice: 10 * time.Millisecond, Workers: 1,
	}, variant(skipped, "skipped", 0), variant(ctx, "searched", 0), variant(skipped, "deep_skipped", 100), variant(ctx, "deep_searched", 100))
	if err != nil {
		return err
	}
	p.Report.AtLeast("unfenced_beside_job", r.Ratio(rounds.PerSecond, "searched", "skipped"), 0.97)
	p.Report.AtLeast("unfenced_beside_job_deep", r.Ratio(rounds.PerSecond, "deep_searched", "deep_skipped"), 0.97)
	return nil
}

func atDepth(frames int, fn func() error) error {
	if frames == 0 {
		return fn()
	}
	return atDepth(frames-1, fn)
}

func sqlVariants(bare, wrapped *sql.DB, f fencedstore.Fence) []rounds.Variant {
	rows, leader := &bank{}, fence("never claimed")
	update := func(ctx context.Context, db *sql.DB) error {
		_, err := db.ExecContext(ctx, updateText, rows.id(0))
		return err
	}
	inTx := func(ctx context.Context, db *sql.DB) error {
		ctx = fencedstore.NewContext(ctx, f)
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		if db == bare {
			if err := postgres.GuardSQL(ctx, tx, f); err != nil {
				return err
			}
		}
		if _, err := tx.ExecContext(ctx, updateText, rows.id(0)); err != nil {
			return err
		}
		return tx.Commit()
	}
	return []rounds.Variant{
		{Name: "driver", Do: func(ctx context.Context, _ int) error { return update(ctx, bare) }},
		{Name: "unfenced", Do: func(ctx context.Context, _ int) error { return update(ctx, wrapped) }},
		{Name: "single", Do: func(ctx context.Context, _ int) error { return update(fencedstore.NewContext(ctx, f), wrapped) }},
		{Name: "guardsql", Do: func(ctx context.Context, _ int) error { return inTx(ctx, bare) }},
		{Name: "wrapped", Do: func(ctx context.Context, _ int) error { return inTx(ctx, wrapped) }},
		{Name: "nested", Do: func(ctx context.Context, _ int) error { return inTx(fencedstore.NewContext(ctx, leader), wrapped) }},
	}
}
