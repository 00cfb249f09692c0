package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// wallet pays money out of accounts in Postgres.
type wallet struct {
	locker *fencedlock.Locker
	db     *sql.DB // from postgres.OpenSQL
}

type payout struct {
	key     string // from the client, and the same in each retry
	account int64  // parsed, so that 7 and 007 lock one name
	amount  int64
}

// payFunc calls the payment provider's API.
type payFunc func(context.Context, payout) error

// reserve stores the intent and debits the account, in one commit and once for each key.
func (w wallet) reserve(ctx context.Context, p payout) (isNew, isPaid bool, err error) {
	err = w.db.QueryRowContext(ctx, `
		WITH intent AS (INSERT INTO payout VALUES ($1, $2, $3) ON CONFLICT (key) DO NOTHING RETURNING *),
		debit AS (UPDATE account SET balance = balance - intent.amount FROM intent WHERE id = intent.account)
		SELECT true, paid FROM intent
		UNION ALL SELECT false, paid FROM payout WHERE (key, account, amount) = ($1, $2, $3)`,
		p.key, p.account, p.amount).Scan(&isNew, &isPaid)
	return isNew, isPaid, err // sql.ErrNoRows if another payout has the key
}

// PayOut pays through a provider that has idempotency keys. It is safe to repeat for as long as the
// provider remembers the key.
func (w wallet) PayOut(ctx context.Context, p payout, pay payFunc) error {
	return w.locker.Do(ctx, fmt.Sprint("account/", p.account), nil, func(ctx context.Context, _ fencedstore.Fence) error {
		_, isPaid, err := w.reserve(ctx, p)
		if err != nil || isPaid {
			return err
		}
		if err := pay(ctx, p); err != nil { // sends p.key, so the provider drops a repeat
			return err
		}
		_, err = w.db.ExecContext(ctx, "UPDATE payout SET paid = true WHERE key = $1", p.key)
		return err
	})
}

// Refund undoes a payout that the provider has declined for good. It is safe to repeat.
func (w wallet) Refund(ctx context.Context, p payout) error {
	return w.locker.Do(ctx, fmt.Sprint("account/", p.account), nil, func(ctx context.Context, _ fencedstore.Fence) error {
		_, err := w.db.ExecContext(ctx, `
			WITH declined AS (DELETE FROM payout WHERE key = $1 AND NOT paid RETURNING *)
			UPDATE account SET balance = balance + declined.amount FROM declined WHERE id = declined.account`, p.key)
		return err
	})
}

var errInDoubt = errors.New("an earlier attempt may have paid")

// PayOutAtMostOnce pays through a provider that has no idempotency keys, and so never calls pay
// twice for one key. If an earlier attempt has recorded no result, it returns errInDoubt.
func (w wallet) PayOutAtMostOnce(ctx context.Context, p payout, pay payFunc) error {
	return w.locker.Do(ctx, fmt.Sprint("account/", p.account), nil, func(ctx context.Context, _ fencedstore.Fence) error {
		isNew, isPaid, err := w.reserve(ctx, p)
		if err != nil || isPaid {
			return err
		}
		if !isNew {
			return errInDoubt
		}
		// A lost lock must neither interrupt the payment nor refuse its record.
		ctx, cancel := context.WithTimeout(fencedstore.WithoutFences(context.WithoutCancel(ctx)), 5*time.Minute)
		defer cancel()
		if err := pay(ctx, p); err != nil {
			return err
		}
		_, err = w.db.ExecContext(ctx, "UPDATE payout SET paid = true WHERE key = $1", p.key)
		return err
	})
}
