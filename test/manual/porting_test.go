package manual_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
)

// This file has the recipes that a ported service needs, from docs/moving.md, locks.md and periodic.md.

func billByHand(ctx context.Context, s *Service, start string) error {
	due, err := time.Parse(time.RFC3339, start) // keeps the date and the offset that were typed
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	return s.locker.Do(ctx, "billing", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		return s.Bill(ctx, due)
	})
}

func remindOnTime(ctx context.Context, locker *fencedlock.Locker, job fencedlock.Job, remind func(context.Context) error) error {
	return locker.Every(ctx, "reminders", job, nil, func(ctx context.Context, _ fencedstore.Fence, due time.Time) error {
		latest := due.Add(time.Hour)
		if time.Now().After(latest) {
			slog.ErrorContext(ctx, "the reminders are left out", "due", due)
			return nil // ends the retries, and counts as a success
		}
		ctx, cancel := context.WithDeadline(ctx, latest)
		defer cancel()
		return remind(ctx)
	})
}

func TestLateJobIsStoppedOrLeftOut(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		lateBy   time.Duration
		hangs    bool
		wantRuns int
	}{
		"on time":  {lateBy: time.Minute, wantRuns: 1},
		"too late": {lateBy: 2 * time.Hour},
		"too slow": {lateBy: time.Hour - 5*time.Second, hangs: true, wantRuns: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runs := 0
			untilSuccess(t, locktest.Start(t), func(ctx context.Context, locker *fencedlock.Locker) error {
				due := time.Now().Add(-c.lateBy).Truncate(time.Second)
				job := fencedlock.Job{Name: "remind", Period: day, Offset: due.Sub(due.Truncate(day))}
				return remindOnTime(ctx, locker, job, func(ctx context.Context) error {
					runs++
					if c.hangs {
						<-ctx.Done()
					}
					return ctx.Err()
				})
			})
			if runs != c.wantRuns {
				t.Errorf("got %d runs, want %d", runs, c.wantRuns)
			}
		})
	}
}

func debit(ctx context.Context, tx *sql.Tx, id int64) error {
	_, err := tx.ExecContext(ctx, "UPDATE account SET balance = balance - 1 WHERE id = $1", id)
	return err
}

func withdrawWithDo(ctx context.Context, locker *fencedlock.Locker, db *sql.DB, id int64) error {
	return locker.Do(ctx, fmt.Sprint("account/", id), nil, func(ctx context.Context, _ fencedstore.Fence) error {
		tx, err := db.BeginTx(ctx, nil) // db is a wrapped handle
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		if err := debit(ctx, tx, id); err != nil {
			return err
		}
		return tx.Commit()
	})
}

func withdrawWithDoTx(ctx context.Context, locker *fencedlock.Locker, store fencedstore.TxStore[*sql.Tx], id int64) error {
	names := []string{fmt.Sprint("account/", id)}
	return fencedlock.DoTx(ctx, locker, store, names, nil, func(ctx context.Context, tx *sql.Tx) error {
		return debit(ctx, tx, id)
	})
}

func TestHandlerAndHolderShareCodeThatTakesATransaction(t *testing.T) {
	t.Parallel()
	b, s := newBankWithPayments(t)
	must(t, withdrawWithDoTx(t.Context(), b.locker, b.store, 7))
	must(t, withdrawWithDo(t.Context(), b.locker, b.db, 7))
	err := b.locker.Do(t.Context(), "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		return s.Pay(ctx, 7, "again", 1)
	})
	if !errors.Is(err, fencedlock.ErrReentrant) {
		t.Errorf("a holder that locks again got %v, want ErrReentrant", err)
	}
	b.wantBalances(t, "98 100")
}

// cachedAccounts is a repository with a cache of balances.
type cachedAccounts struct {
	Accounts

	cache *sync.Map
}

func (a cachedAccounts) Balance(ctx context.Context, id int64) (int64, error) {
	if _, err := fencedstore.FromContext(ctx); !errors.Is(err, fencedstore.ErrNoFence) {
		return a.readBalance(ctx, id) // under a lock, neither read nor fill the cache
	}
	return a.cachedBalance(ctx, id)
}

func (a cachedAccounts) readBalance(ctx context.Context, id int64) (balance int64, err error) {
	err = a.db.QueryRowContext(ctx, "SELECT balance FROM account WHERE id = $1", id).Scan(&balance)
	return balance, err
}

func (a cachedAccounts) cachedBalance(ctx context.Context, id int64) (int64, error) {
	cached, _ := a.cache.Load(id)
	if balance, ok := cached.(int64); ok {
		return balance, nil
	}
	balance, err := a.readBalance(ctx, id)
	if err == nil {
		a.cache.Store(id, balance)
	}
	return balance, err
}

// A reader without the lock fills the cache between a payment's write and its commit.
func TestCacheLosesAPaymentUnlessLocksBypassIt(t *testing.T) {
	t.Parallel()
	for want, read := range map[string]func(cachedAccounts, context.Context, int64) (int64, error){
		"80 100": cachedAccounts.Balance,
		"90 100": cachedAccounts.cachedBalance,
	} {
		b := newBank(t)
		reader := cachedAccounts{Accounts{db: b.db}, new(sync.Map)}
		for range 2 {
			must(t, fencedlock.DoTx(t.Context(), b.locker, b.store, []string{"account/7"}, nil, func(ctx context.Context, tx *sql.Tx) error {
				accounts := cachedAccounts{Accounts{db: tx}, reader.cache}
				balance, err := read(accounts, ctx, 7)
				must(t, err)
				must(t, accounts.SetBalance(ctx, 7, balance-10))
				accounts.cache.Clear()
				_, err = reader.Balance(t.Context(), 7)
				return err
			}))
		}
		b.wantBalances(t, want)
		if _, filled := reader.cache.Load(int64(7)); !filled {
			t.Error("a reader without the lock has bypassed the cache")
		}
	}
}
