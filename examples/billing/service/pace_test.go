package service

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

var errBusy = errors.New("busy")

// backlog is a Ledger that only counts its work, and a Locker that only applies MaxHold.
type backlog struct {
	unbilled, unsent int
	bill             func() error
}

func (*backlog) Do(ctx context.Context, _ string, opts *fencedlock.AcquireOptions, fn func(context.Context, fencedstore.Fence) error) error {
	ctx, cancel := context.WithTimeout(ctx, opts.MaxHold)
	defer cancel()
	return fn(ctx, fencedstore.Fence{})
}

func (b *backlog) Unbilled(context.Context, time.Time) ([]Due, error) {
	return make([]Due, b.unbilled), nil
}

func (*backlog) Account(ctx context.Context, _ int64) (Account, error) { return Account{}, ctx.Err() }

func (b *backlog) Bill(context.Context, Invoice, Email) error {
	if err := b.bill(); err != nil {
		return err
	}
	b.unbilled--
	return nil
}

func (b *backlog) Unsent(context.Context) ([]Email, error) { return make([]Email, b.unsent), nil }

func (b *backlog) MarkSent(ctx context.Context, _, _ string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	b.unsent--
	return nil
}

// runFor runs the service for d on the fake clock of synctest.
func (b *backlog) runFor(t *testing.T, d time.Duration, send func() error) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), d)
		defer cancel()
		job := &Job{Locker: b, Ledger: b, Mailer: func(context.Context, Email) error { return send() }}
		Nightly(ctx, job.Run)
	})
}

// rateLimit returns a function that succeeds n times in each period.
func rateLimit(n int, period time.Duration) func() error {
	calls := map[time.Time]int{}
	return func() error {
		window := time.Now().Truncate(period)
		calls[window]++
		if calls[window] > n {
			return errBusy
		}
		return nil
	}
}

func TestOutboxDrainsAtTheProvidersRate(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		emails, limit int
		period        time.Duration
	}{
		{1000, 10, time.Second},
		{1000, 1, 100 * time.Millisecond},
		{1000, 100, time.Minute},
		{20000, 1, time.Second}, // MaxHold ends many passes
	} {
		t.Run(fmt.Sprint(c.limit, " in ", c.period), func(t *testing.T) {
			t.Parallel()
			ideal := time.Duration(c.emails/c.limit) * c.period
			b := &backlog{unsent: c.emails}
			b.runFor(t, ideal+ideal/10, rateLimit(c.limit, c.period))
			if b.unsent > 0 {
				t.Errorf("%d of %d emails are left, want none", b.unsent, c.emails)
			}
		})
	}
}

func TestBillingKeepsItsPaceWhileTheDatabaseOftenFails(t *testing.T) {
	t.Parallel()
	b := &backlog{unbilled: 200, bill: rateLimit(10, time.Second)}
	b.runFor(t, 22*time.Second, nil)
	if b.unbilled > 0 {
		t.Errorf("%d invoices are left, want none", b.unbilled)
	}
}

func TestProviderThatGoesDownGetsFewRequests(t *testing.T) {
	t.Parallel()
	requests := 0
	b := &backlog{unsent: 1000}
	b.runFor(t, time.Hour, func() error {
		requests++
		if requests > 1 {
			return errBusy
		}
		return nil
	})
	if requests > 20 {
		t.Errorf("got %d requests in an hour, want at most 20", requests)
	}
}
