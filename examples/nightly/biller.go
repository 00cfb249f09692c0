package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

// biller is one replica of the nightly job.
type biller struct {
	locker  *fencedlock.Locker
	repo    *postgres.Repo
	bucket  *s3compat.Store // nil if invoices need no objects
	render  func(ctx context.Context, account, fee int64) (pdf []byte, err error)
	maxHold time.Duration
}

// newBiller adds the stores and the old lock's key to opts, and opens the Locker. bucket may be nil.
func newBiller(rdb *redis.Client, pool *pgxpool.Pool, bucket *s3compat.Store, opts fencedlock.Options) (biller, error) {
	store, err := postgres.New(pool, nil)
	if err != nil {
		return biller{}, err
	}
	opts.Stores = []fencedstore.Claimer{store}
	if bucket != nil {
		opts.Stores = append(opts.Stores, bucket)
	}
	opts.Legacy = &fencedlock.Legacy{Servers: []redis.UniversalClient{rdb}, Prefix: "lock:"} // the old key is lock:billing
	locker, err := fencedlock.New(rdb, &opts)
	if err != nil {
		return biller{}, err
	}
	return biller{locker: locker, repo: store.RepoWith(nil), bucket: bucket, render: renderInvoice, maxHold: time.Hour}, nil
}

// renderInvoice stands for your own code, which makes a PDF.
func renderInvoice(_ context.Context, account, fee int64) ([]byte, error) {
	return fmt.Appendf(nil, "account %d owes %d", account, fee), nil
}

// billNight retries until every account has its invoice for night, or four hours have passed. Every
// replica may call it at any time, because each attempt bills only what is left.
func (b biller) billNight(ctx context.Context, night string) error {
	ctx, cancel := context.WithTimeout(ctx, 4*time.Hour) // ample for the job, plus the old expiry
	defer cancel()
	opts := &fencedlock.AcquireOptions{MaxHold: b.maxHold} // a rival then takes over from a stuck attempt
	const shortPause = 5 * time.Second
	pause := shortPause
	for {
		began := false
		err := b.locker.Do(ctx, "billing", opts, func(ctx context.Context, f fencedstore.Fence) error {
			began = true
			billed, err := b.billRest(ctx, f, night)
			if billed > 0 {
				pause = shortPause // a commit that hangs ends its attempt, so many attempts may be needed
			}
			return err
		})
		if err == nil {
			return nil
		}
		level := slog.LevelWarn
		if !began && errors.Is(err, fencedlock.ErrHeld) && !errors.Is(err, fencedlock.ErrUnavailable) {
			level = slog.LevelInfo // another replica is billing
		}
		slog.Log(ctx, level, "billing is not finished", "night", night, "pause", pause, "err", err)
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		}
		if began {
			pause = min(2*pause, 5*time.Minute) // retry less often, because a bad account fails every attempt
		}
	}
}

// billRest bills the accounts that have no invoice for night. If an account fails, billRest goes on
// with the other accounts, unless a store has refused the fence.
func (b biller) billRest(ctx context.Context, f fencedstore.Fence, night string) (billed int, _ error) {
	rows, err := b.repo.Query(ctx, `SELECT id FROM account
		WHERE opened <= $1 AND NOT EXISTS (SELECT FROM invoice WHERE account = account.id AND night = $1)
		ORDER BY random()`, night) // so that each attempt reaches other accounts
	if err != nil {
		return 0, err
	}
	unbilled, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	if err != nil {
		return 0, err
	}
	var failed error // keeps only the last error: in an outage, a list of all would be huge
	for _, id := range unbilled {
		if ctx.Err() != nil {
			return billed, errors.Join(failed, context.Cause(ctx))
		}
		err := b.billAccount(ctx, f, night, id)
		if err == nil {
			billed++
			continue
		}
		slog.WarnContext(ctx, "billing an account has failed", "night", night, "account", id, "err", err)
		failed = fmt.Errorf("account %d: %w", id, err)
		if fencedstore.IsRefused(err) {
			break
		}
	}
	return billed, failed
}

// billAccount publishes the invoice's object before it commits the row. In the other order, a crash
// in between would leave a row without an object, and later attempts would skip that account.
func (b biller) billAccount(ctx context.Context, f fencedstore.Fence, night string, id int64) (err error) {
	defer func() {
		if p := recover(); p != nil { // otherwise this account crashes every replica in turn
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // ample for one account; all stuck accounts must fit into maxHold
	defer cancel()
	var fee int64
	err = b.repo.QueryRow(ctx, "SELECT fee FROM account WHERE id = $1", id).Scan(&fee)
	if err != nil {
		return err
	}
	if b.bucket != nil {
		err = b.publishInvoice(ctx, f, night, id, fee)
		if err != nil {
			return err
		}
	}
	return pgx.BeginFunc(ctx, b.repo, func(tx pgx.Tx) error { // on the Repo, because the bare pool has no guard
		_, err := tx.Exec(ctx, "INSERT INTO invoice (account, night, amount) VALUES ($1, $2, $3)", id, night, fee)
		if err != nil {
			return err
		}
		_, err = tx.Exec(ctx, "UPDATE account SET owed = owed + $2 WHERE id = $1", id, fee)
		return err
	})
}

func (b biller) publishInvoice(ctx context.Context, f fencedstore.Fence, night string, id, fee int64) error {
	pdf, err := b.render(ctx, id, fee)
	if err != nil {
		return err
	}
	key := fmt.Sprintf("invoices/%s/%d.pdf", night, id) // the same in every attempt
	return b.bucket.Publish(ctx, f, key, bytes.NewReader(pdf), &s3compat.PublishOptions{ContentType: "application/pdf"})
}
