package main

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/examples/billing/internal/ledger"
	"github.com/fenced-go/fenced/examples/billing/internal/nightly"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// oneAccount returns a pool on a ledger whose only account has a balance of 500.
func oneAccount(t *testing.T) *pgxpool.Pool {
	t.Helper()
	url := testenv.Database(t)
	testdb.Migrate(t, url)
	cfg, err := poolConfig(url)
	if err != nil {
		t.Fatal(err)
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	if err := pool.AcquireFunc(t.Context(), func(c *pgxpool.Conn) error { return ledger.Install(t.Context(), c.Conn(), 1, true) }); err != nil {
		t.Fatal(err)
	}
	return pool
}

// The second night starts after the first has read the balance, and gets as far as it can.
func TestOverlappingNightsLoseNoUpdate(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{modeLock, modeOnce} {
		pool := oneAccount(t)
		store, err := postgres.New(pool, nil)
		if err != nil {
			t.Fatal(err)
		}
		var contended atomic.Bool
		locks := locktest.Start(t).Locker(t, &fencedlock.Options{
			Stores: []fencedstore.Claimer{store},
			Hooks:  &fencedlock.Hooks{Contended: func(context.Context, *fencedlock.HeldError) { contended.Store(true) }},
		})
		bill := func(night time.Time, afterRead func()) error {
			price := func(context.Context, ledger.Account) (int64, error) { afterRead(); return 100, nil }
			if mode == modeOnce {
				return (&nightly.Once{DB: pool, Price: price, Observe: func(nightly.Event) {}}).Run(t.Context(), night)
			}
			return (&nightly.Job{Locks: locks, Ledger: ledger.NewPostgres(store), Price: price, Observe: func(nightly.Event) {}}).Run(t.Context(), night)
		}
		second := make(chan error, 1)
		err = bill(night, func() {
			go func() { second <- bill(night.AddDate(0, 0, 1), func() {}) }()
			testenv.Eventually(t, time.Minute, "the second night ends or waits", func() (blocked bool) {
				_ = pool.QueryRow(t.Context(), "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'").Scan(&blocked)
				return blocked || contended.Load() || len(second) > 0
			})
		})
		if err != nil {
			t.Fatal(err)
		}
		err = <-second
		if a, readErr := ledger.New(pool).GetAccount(t.Context(), 1); errors.Join(err, readErr) != nil || a.Balance != 700 {
			t.Errorf("%s: got a balance of %d, %v, %v, want 700", mode, a.Balance, err, readErr)
		}
	}
}
