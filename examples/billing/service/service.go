// Package service bills every account once a night, on any number of replicas. It is meant to be
// copied. Read repository.go, job.go and this file, in that order.
package service

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// Schema creates the service's tables. `fenced migrate up` creates those of fenced.
//
//go:embed schema.sql
var Schema string

// New checks both servers and wires the job. Close the Locker after the job has returned.
func New(ctx context.Context, rdb *redis.Client, pool *pgxpool.Pool, mailer Mailer, opts fencedlock.Options) (*Job, *fencedlock.Locker, error) {
	store, err := postgres.New(pool, &postgres.Options{Logger: opts.Logger})
	if err != nil {
		return nil, nil, err
	}
	if err := store.Check(ctx); err != nil { // names a missing schema or grant, and logs settings that can lose claims
		return nil, nil, err
	}
	if _, err := pool.Exec(ctx, "SELECT FROM accounts, invoices, outbox LIMIT 0"); err != nil {
		return nil, nil, fmt.Errorf("checking the tables of schema.sql: %w", err)
	}
	opts.Stores = append([]fencedstore.Claimer{store}, opts.Stores...) // each holder claims its fence here
	locker, err := fencedlock.New(rdb, &opts)
	if err != nil {
		return nil, nil, err
	}
	report, err := locker.Check(ctx) // names settings that can lose locks
	slog.InfoContext(ctx, "checked Redis", "report", report.String())
	if err != nil {
		return nil, nil, errors.Join(err, locker.Close())
	}
	ledger := Repository{DB: store.RepoWith(nil)} // guards each query; without fenced, DB would be pool
	return &Job{Locker: locker, Ledger: ledger, Mailer: mailer}, locker, nil
}

// Nightly calls run with yesterday's date, now and after each midnight UTC, until ctx ends.
// It retries a failed run, after a wait that grows to ten minutes while the runs make no progress.
func Nightly(ctx context.Context, run func(ctx context.Context, night time.Time) error) {
	for backoff := time.Second; ctx.Err() == nil; {
		today := time.Now().UTC().Truncate(24 * time.Hour)
		err := run(ctx, today.AddDate(0, 0, -1))
		wait := time.Until(today.AddDate(0, 0, 1))
		if err == nil || errors.As(err, new(progressError)) {
			backoff = time.Second
		}
		if err != nil && ctx.Err() == nil {
			slog.ErrorContext(ctx, "work is left", "error", err, "retry_in", backoff)
			wait = backoff
			backoff = min(2*backoff, 10*time.Minute)
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
}
