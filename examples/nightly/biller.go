package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"time"
	_ "time/tzdata" // for images without time zones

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
	zone    *time.Location // in which the nights are counted
	offset  time.Duration  // when billing is due, after midnight in that zone
	maxHold time.Duration
}

// newBiller adds the stores and the old lock's key to opts, and opens the Locker. bucket may be nil.
func newBiller(rdb *redis.Client, pool *pgxpool.Pool, bucket *s3compat.Store, opts fencedlock.Options) (biller, error) {
	zone, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		return biller{}, err
	}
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
	return biller{locker: locker, repo: store.RepoWith(nil), bucket: bucket, render: renderInvoice, zone: zone, maxHold: time.Hour}, nil
}

// renderInvoice stands for your own code, which makes a PDF.
func renderInvoice(_ context.Context, account, fee int64) ([]byte, error) {
	return fmt.Appendf(nil, "account %d owes %d", account, fee), nil
}

// billNightly bills the last night now, and each further night when it is due, until ctx ends. A run
// may be repeated, because it bills only what is left.
func (b biller) billNightly(ctx context.Context) error {
	job := fencedlock.Job{Name: "invoices", Period: 24 * time.Hour, Offset: b.offset, Location: b.zone}
	opts := &fencedlock.AcquireOptions{MaxHold: b.maxHold} // by default, a stuck run would last for a day
	return b.locker.Every(ctx, "billing", job, opts, func(ctx context.Context, f fencedstore.Fence, due time.Time) error {
		return b.billRest(ctx, f, nightBefore(due))
	})
}

func nightBefore(due time.Time) string { return due.AddDate(0, 0, -1).Format(time.DateOnly) }

// billRest bills the accounts that have no invoice for night. If an account fails, billRest goes on
// with the other accounts, unless a store has refused the fence.
func (b biller) billRest(ctx context.Context, f fencedstore.Fence, night string) error {
	rows, err := b.repo.Query(ctx, `SELECT id FROM account
		WHERE opened <= $1 AND NOT EXISTS (SELECT FROM invoice WHERE account = account.id AND night = $1)
		ORDER BY random()`, night) // so that each attempt reaches other accounts
	if err != nil {
		return err
	}
	unbilled, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	if err != nil {
		return err
	}
	var failed error // keeps only the last error: in an outage, a list of all would be huge
	for _, id := range unbilled {
		if ctx.Err() != nil {
			return errors.Join(failed, context.Cause(ctx))
		}
		err := b.billAccount(ctx, f, night, id)
		if err == nil {
			continue
		}
		slog.WarnContext(ctx, "billing an account has failed", "night", night, "account", id, "err", err)
		failed = fmt.Errorf("account %d: %w", id, err)
		if fencedstore.IsRefused(err) {
			break
		}
	}
	return failed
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
