package demo

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/examples/billing/service"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// runLockless bills the night without a Redis lock, for -mode once and -mode queue.
func (w *worker) runLockless(ctx context.Context) error {
	cfg, err := poolConfig(w.Postgres)
	if err != nil {
		return err
	}
	bill := w.billQueued
	if w.Mode == modeOnce {
		bill = w.billOnce
		// The timeout acts as a lease: Postgres ends a paused worker's transaction after the TTL,
		// so that another worker can take over.
		cfg.ConnConfig.RuntimeParams["idle_in_transaction_session_timeout"] = strconv.FormatInt(w.TTL.Milliseconds(), 10)
	}
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	return w.serve(ctx, func(ctx context.Context, night time.Time) error { return bill(ctx, pool, night) })
}

var errPaused = errors.New("the server ended its transaction")

// onceKey returns the key under which RunOnce records that night is billed.
func onceKey(night time.Time) string { return "examples/billing/" + night.Format(time.DateOnly) }

// billOnce bills the night in one transaction, which exactly one worker commits.
func (w *worker) billOnce(ctx context.Context, pool *pgxpool.Pool, night time.Time) error {
	w.report(asked)
	_, err := fencedpg.RunOnce(ctx, pool, onceKey(night), func(tx pgx.Tx) error {
		w.report(began)
		// Lock the accounts, because RunOnce excludes only runs for the same night. A run for a
		// later night also bills earlier unbilled nights, and could write the same invoices.
		if _, err := tx.Exec(ctx, "SELECT id FROM accounts ORDER BY id FOR UPDATE"); err != nil {
			return err
		}
		return w.watch(&service.Job{Ledger: service.Repository{DB: tx}}).BillAll(ctx, night)
	})
	// After the idle timeout, the client may see only a closed connection instead of 25P03. Treat
	// both alike.
	pg, ok := errors.AsType[*pgconn.PgError](err)
	idleTimeout := ok && pg.Code == "25P03"
	if idleTimeout || errors.Is(err, pgx.ErrTxClosed) || pgconn.SafeToRetry(err) {
		return errPaused
	}
	return err
}

// pollEvery is how often an idle worker checks for jobs whose lease has expired.
const pollEvery = 20 * time.Millisecond

// billQueued bills accounts from a job queue until none is left. It fails if another worker takes
// over its current job.
func (w *worker) billQueued(ctx context.Context, pool *pgxpool.Pool, night time.Time) error {
	w.report(takes)
	queue, err := fencedpg.NewQueue(pool, pgx.Identifier{schema, "jobs"}, nil)
	if err != nil {
		return err
	}
	for {
		jobs, err := queue.Take(ctx, 1, w.TTL)
		if err != nil {
			return err
		}
		if len(jobs) == 1 {
			w.current.Fence = jobs[0].Attempt
			ledger := queuedLedger{service.Repository{DB: pool}, queue, jobs[0]}
			if err := w.watch(&service.Job{Ledger: ledger}).Bill(ctx, night, jobs[0].ID); err != nil {
				return fmt.Errorf("account %d: %w", jobs[0].ID, err)
			}
			w.current.Fence = 0
			continue
		}
		var left bool
		if err := pool.QueryRow(ctx, "SELECT EXISTS (SELECT FROM jobs WHERE done_at IS NULL)").Scan(&left); err != nil || !left {
			return err
		}
		select {
		case <-time.After(pollEvery):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// queuedLedger is the service.Ledger for one job that a worker took from the queue.
type queuedLedger struct {
	service.Repository
	queue *fencedpg.Queue
	job   fencedpg.Job
}

// Bill writes the invoice in the transaction that finishes the job. So it writes nothing if another
// worker has taken the job over.
func (l queuedLedger) Bill(ctx context.Context, inv service.Invoice, e service.Email) error {
	return l.queue.Finish(ctx, l.job, func(tx pgx.Tx) error { return service.Repository{DB: tx}.Bill(ctx, inv, e) })
}
