package service

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// Resource names the ledger's lock. The outbox has a separate lock, so that a slow email provider
// does not block writes to the ledger.
const (
	Resource       = "billing/ledger"
	outboxResource = "billing/outbox"
)

// ErrRejected marks a failure of one account or one email, after which the job continues with the
// others. Any other error stops BillAll or SendEmails.
var ErrRejected = errors.New("rejected")

// progressError is the error of a run that did part of its work. It resets Nightly's backoff.
type progressError struct{ error }

func (e progressError) Unwrap() error { return e.error }

// withProgress wraps err in a progressError if any items were finished.
func withProgress(finished int, err error) error {
	if finished == 0 {
		return err
	}
	return progressError{err}
}

// Locker is a *fencedlock.Locker.
type Locker interface {
	Do(context.Context, string, *fencedlock.AcquireOptions, func(context.Context, fencedstore.Fence) error) error
}

// Ledger is a Repository, or a fake in tests.
type Ledger interface {
	Unbilled(ctx context.Context, night time.Time) ([]Due, error)
	Account(ctx context.Context, id int64) (Account, error)
	Bill(ctx context.Context, inv Invoice, e Email) error
	Unsent(ctx context.Context) ([]Email, error)
	MarkSent(ctx context.Context, key, rejection string) error
}

// Job is the nightly billing. Every replica may run it at any time: each does what is left.
type Job struct {
	Locker Locker
	Ledger Ledger
	Mailer Mailer
}

// Run bills every night up to night, and then sends the emails. A worker that has lost its lock
// gets fencedlock.ErrLost, and also fencedstore.ErrStale if the database refused it a call.
func (j *Job) Run(ctx context.Context, night time.Time) error {
	opts := &fencedlock.AcquireOptions{MaxHold: 10 * time.Minute} // a stuck worker makes way for another
	billed := j.Locker.Do(ctx, Resource, opts, func(ctx context.Context, _ fencedstore.Fence) error {
		return j.BillAll(ctx, night) // ctx carries the fence
	})
	sent := j.Locker.Do(ctx, outboxResource, opts, func(ctx context.Context, _ fencedstore.Fence) error {
		return j.SendEmails(ctx)
	})
	return errors.Join(billed, sent)
}

// BillAll writes the invoices that are due up to night.
func (j *Job) BillAll(ctx context.Context, night time.Time) error {
	due, err := j.Ledger.Unbilled(ctx, night)
	if err != nil {
		return fmt.Errorf("billing: %w", err)
	}
	billed := 0
	rejected := map[int64]bool{}
	for _, d := range due {
		if rejected[d.AccountID] {
			continue // skip the account's later nights too, so that its invoices have no gap
		}
		switch err := j.Bill(ctx, d.Night, d.AccountID); {
		case err == nil:
			billed++
		case errors.Is(err, ErrRejected):
			slog.ErrorContext(ctx, "account not billed", "account", d.AccountID, "error", err)
			rejected[d.AccountID] = true
		default:
			return withProgress(billed, fmt.Errorf("billing account %d: %w", d.AccountID, err)) // %w keeps ErrStale visible
		}
	}
	slog.InfoContext(ctx, "billed", "through", night.Format(time.DateOnly), "invoices", billed)
	if len(rejected) > 0 {
		return withProgress(billed, fmt.Errorf("billing: %d accounts %w", len(rejected), ErrRejected))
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
	return j.Ledger.Bill(ctx, inv, invoiceEmail(a.Email, inv))
}

// SendEmails empties the outbox. A worker that stalls or dies between sending and marking causes
// a repeat, which the provider drops by its key.
func (j *Job) SendEmails(ctx context.Context) error {
	emails, err := j.Ledger.Unsent(ctx)
	if err != nil {
		return fmt.Errorf("reading the outbox: %w", err)
	}
	marked := 0
	send := j.Mailer // do not retry the first email, in case the provider is down
	for _, e := range emails {
		rejection := ""
		if err := send(ctx, e); errors.Is(err, ErrRejected) {
			slog.ErrorContext(ctx, "email given up", "key", e.Key, "error", err)
			rejection = err.Error()
		} else if err != nil {
			return withProgress(marked, fmt.Errorf("sending %s: %w", e.Key, err))
		}
		send = j.sendWithRetry // the provider is up, so later failures are probably rate limits
		switch err := j.Ledger.MarkSent(ctx, e.Key, rejection); {
		case err == nil:
			marked++
		case errors.Is(err, ErrRejected):
			slog.ErrorContext(ctx, "email sent, but not marked", "key", e.Key, "error", err)
		default: // this also stops the loop when ctx ends, because MarkSent then fails
			return withProgress(marked, fmt.Errorf("marking %s: %w", e.Key, err))
		}
	}
	if marked < len(emails) {
		return withProgress(marked, fmt.Errorf("marking %d emails as sent: %w", len(emails)-marked, ErrRejected))
	}
	slog.InfoContext(ctx, "emptied the outbox", "emails", len(emails))
	return nil
}

// sendWithRetry tries an email up to five times, with waits that add up to one second.
func (j *Job) sendWithRetry(ctx context.Context, e Email) error {
	for try := 1; ; try++ {
		err := j.Mailer(ctx, e)
		if err == nil || errors.Is(err, ErrRejected) || try == 5 {
			return err
		}
		select {
		case <-time.After(time.Duration(try) * 100 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
