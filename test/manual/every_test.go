package manual_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
)

// untilSuccess is the test of a periodic job in testing.md.
func untilSuccess(t *testing.T, server *locktest.Server, runJob func(context.Context, *fencedlock.Locker) error, stores ...fencedstore.Claimer) {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), 30*time.Second)
	defer stop()
	hooks := &fencedlock.Hooks{JobSucceeded: func(context.Context, string, fencedlock.Job, time.Time, time.Time) { stop() }}
	locker := server.Locker(t, &fencedlock.Options{Stores: stores, Hooks: hooks}) // server is from locktest.Start
	err := runJob(ctx, locker)                                                    // your code, which calls Every
	if !errors.Is(err, context.Canceled) {
		t.Errorf("no run has succeeded: %v", err)
	}
}

// hourly returns a job that calls billUpTo each hour, under the lock account/7.
func hourly(billUpTo func(context.Context, time.Time) error) func(context.Context, *fencedlock.Locker) error {
	return func(ctx context.Context, locker *fencedlock.Locker) error {
		job := fencedlock.Job{Name: "billing", Period: time.Hour}
		return locker.Every(ctx, "account/7", job, nil, func(ctx context.Context, _ fencedstore.Fence, due time.Time) error {
			return billUpTo(ctx, due)
		})
	}
}

func TestHourlyJobRunsAgainOnlyAfterAWipe(t *testing.T) {
	t.Parallel()
	server := locktest.Start(t)
	var dues []time.Time
	bill := func(_ context.Context, due time.Time) error {
		if slices.Contains(dues, due) {
			t.Errorf("%v is billed twice", due)
		}
		dues = append(dues, due)
		return nil
	}
	untilSuccess(t, server, hourly(bill))
	untilSuccess(t, server, hourly(bill))
	dues = nil
	server.Wipe()
	untilSuccess(t, server, hourly(bill))
	if len(dues) == 0 {
		t.Error("the job has not run after the wipe")
	}
}

func TestHourlyJobIsRepeatedAfterABusyInnerLock(t *testing.T) {
	t.Parallel()
	server := locktest.Start(t)
	locker := server.Locker(t, nil)
	inner, err := locker.Acquire(t.Context(), "inner", nil)
	must(t, err)
	billed := false
	untilSuccess(t, server, hourly(func(ctx context.Context, _ time.Time) error {
		defer func() { _ = inner.Release(ctx) }()
		return locker.TryDo(ctx, "inner", nil, func(context.Context, fencedstore.Fence) error {
			billed = true
			return nil
		})
	}))
	if !billed {
		t.Error("the run that found the inner lock busy has counted as a success")
	}
}

func TestHourlyJobExcludesHandlersAndLocksOtherNames(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	runJob := hourly(func(ctx context.Context, _ time.Time) error {
		defer stop()
		err := b.locker.TryDo(t.Context(), "account/7", nil, func(context.Context, fencedstore.Fence) error { return nil })
		if !errors.Is(err, fencedlock.ErrHeld) {
			t.Errorf("a handler got %v, want ErrHeld", err)
		}
		tx, err := b.db.BeginTx(ctx, nil)
		must(t, err)
		_, err = tx.ExecContext(ctx, payOne)
		must(t, errors.Join(err, tx.Commit()))
		must(t, fencedlock.DoTx(ctx, b.locker, b.store, []string{"account/8"}, nil, func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "UPDATE account SET balance = balance + 1 WHERE id = 8")
			return err
		}))
		return nil
	})
	if err := runJob(ctx, b.locker); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
	b.wantBalances(t, "99 101")
}
