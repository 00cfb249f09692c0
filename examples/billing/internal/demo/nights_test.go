package demo

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/examples/billing/service"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// newTables returns a pool on the tables of the demo.
func newTables(t *testing.T, accounts int) *pgxpool.Pool {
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
	if err := pool.AcquireFunc(t.Context(), func(c *pgxpool.Conn) error { return installTables(t.Context(), c.Conn(), accounts, true) }); err != nil {
		t.Fatal(err)
	}
	return pool
}

// The second night starts after the first has read the balance, and gets as far as it can.
func TestOverlappingNightsLoseNoUpdate(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{modeLock, modeOnce} {
		pool := newTables(t, 1)
		rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).DirectAddr()})
		t.Cleanup(func() { _ = rdb.Close() })
		var contended atomic.Bool
		hooks := &fencedlock.Hooks{Contended: func(context.Context, *fencedlock.HeldError) { contended.Store(true) }}
		job, locker, err := service.New(t.Context(), rdb, pool, func(context.Context, service.Email) error { return nil }, fencedlock.Options{Hooks: hooks})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = locker.Close() })
		bill := func(night time.Time, afterRead func()) error {
			awake := make(chan struct{})
			close(awake)
			w := &worker{StallAt: 1, awake: awake, emit: func(s step) {
				if s.Kind == stalled {
					afterRead()
				}
			}}
			if mode == modeOnce {
				return w.billOnce(t.Context(), pool, night)
			}
			return w.watch(job).Run(t.Context(), night)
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
		if a, readErr := (service.Repository{DB: pool}).Account(t.Context(), 1); errors.Join(err, readErr) != nil || a.Balance != openingBalance+2*a.Fee {
			t.Errorf("%s: got a balance of %d, %v, %v, want %d", mode, a.Balance, err, readErr, openingBalance+2*a.Fee)
		}
	}
}
