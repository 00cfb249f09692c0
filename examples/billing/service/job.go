package service

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// Resource names the lock, which must cover all data that its holder writes. Every night changes
// the same balances, so with a lock for each night, two nights could lose an update.
const Resource = "examples/billing/ledger"

// Locker is a *fencedlock.Locker.
type Locker interface {
	Do(context.Context, string, *fencedlock.AcquireOptions, func(context.Context, fencedstore.Fence) error) error
}

// Ledger is a Repository, or a fake in tests.
type Ledger interface {
	Unbilled(ctx context.Context, night time.Time) ([]int64, error)
	Account(ctx context.Context, id int64) (Account, error)
	Bill(ctx context.Context, inv Invoice, balance int64, e Email) error
	Unsent(ctx context.Context) ([]Email, error)
	MarkSent(ctx context.Context, key string) error
}

// Job is the nightly billing. Every replica may run it at any time: each does what is left.
type Job struct {
	Locker Locker
	Ledger Ledger
	Mailer Mailer
}

// Run bills the night under the lock. It returns fencedstore.ErrStale if a newer holder took over.
func (j *Job) Run(ctx context.Context, night time.Time) error {
	return j.Locker.Do(ctx, Resource, nil, func(ctx context.Context, _ fencedstore.Fence) error {
		if err := j.BillAll(ctx, night); err != nil { // ctx carries the fence
			return err
		}
		return j.SendEmails(ctx)
	})
}

// BillAll bills the accounts that have no invoice for night.
func (j *Job) BillAll(ctx context.Context, night time.Time) error {
	ids, err := j.Ledger.Unbilled(ctx, night)
	if err != nil {
		return err
	}
	for _, id := range ids {
		if err := j.Bill(ctx, night, id); err != nil {
			return fmt.Errorf("account %d: %w", id, err) // %w keeps ErrStale visible
		}
	}
	return nil
}

// Bill reads an account, and writes its invoice.
func (j *Job) Bill(ctx context.Context, night time.Time, id int64) error {
	a, err := j.Ledger.Account(ctx, id)
	if err != nil {
		return err
	}
	// Finish this write even during a shutdown, so that its outcome is known. The fence stays in ctx.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	inv := Invoice{AccountID: id, Night: night, Amount: a.Fee}
	return j.Ledger.Bill(ctx, inv, a.Balance+inv.Amount, invoiceEmail(a.Email, inv))
}

// SendEmails empties the outbox. A worker that stalls or dies between sending and marking causes
// a repeat, which the provider drops by its key.
func (j *Job) SendEmails(ctx context.Context) error {
	emails, err := j.Ledger.Unsent(ctx)
	if err != nil {
		return err
	}
	var failed error
	for _, e := range emails {
		if err := j.Mailer(ctx, e); err != nil { // one bad address must not hold up the others
			failed = cmp.Or(failed, fmt.Errorf("email %s: %w", e.Key, err))
		} else if err := j.Ledger.MarkSent(ctx, e.Key); err != nil {
			return err
		}
	}
	return failed
}
