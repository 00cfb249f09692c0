package main

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// newReplicas returns two workers on the same servers. Account 7 has 100.
func newReplicas(t *testing.T) (server *locktest.Server, a, b *worker) {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), testenv.Database(t))
	check(t, err)
	t.Cleanup(pool.Close)
	check(t, install(t.Context(), pool))
	server = locktest.Start(t)
	start := func() *worker {
		w, err := newWorker(pool, server.Client(t))
		check(t, err)
		t.Cleanup(func() { _ = w.locker.Close() })
		return w
	}
	a = start()
	check(t, a.reset(t.Context(), 7, 100))
	return server, a, start()
}

func noWork(fencedstore.Fence, int64) error { return nil }

func wantBalance(t *testing.T, w *worker, want int64) {
	t.Helper()
	var got int64
	check(t, w.pool.QueryRow(t.Context(), "SELECT balance FROM rowmode_account").Scan(&got))
	if got != want {
		t.Errorf("got the balance %d, want %d", got, want)
	}
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRetryOfWorkThatOutlastsMaxHoldDebitsOnce(t *testing.T) {
	server, a, b := newReplicas(t)
	check(t, a.locker.Close())
	lost := make(chan struct{})
	a.locker = server.Locker(t, &fencedlock.Options{MaxHold: time.Second})
	traced := a.pool.Config()
	traced.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) {
		context.AfterFunc(ctx, func() { close(lost) }) // the sample reads with the lock's context
		return true, nil
	}
	var err error
	a.pool, err = pgxpool.NewWithConfig(t.Context(), traced)
	check(t, err)
	defer a.pool.Close()

	err = a.withdraw(t.Context(), 7, 10, func(fencedstore.Fence, int64) error {
		<-lost
		return nil
	})
	wantError(t, err, fencedlock.ErrLost)
	check(t, b.withdraw(t.Context(), 7, 10, noWork))
	wantBalance(t, b, 90)
}

func TestReplicasLoseNoWithdrawal(t *testing.T) {
	t.Parallel()
	_, a, b := newReplicas(t)
	var calls sync.WaitGroup
	for _, w := range []*worker{a, b, a, b} {
		calls.Go(func() { wantError(t, w.withdraw(t.Context(), 7, 10, noWork), nil) })
	}
	calls.Wait()
	wantBalance(t, a, 60)
}

func TestRetryAfterACrashAndABusyInnerLockDebitsOnce(t *testing.T) {
	t.Parallel()
	server, a, b := newReplicas(t)
	crash := func(fencedstore.Fence, int64) error {
		runtime.Goexit()
		return nil
	}
	var crashing sync.WaitGroup
	crashing.Go(func() { t.Errorf("got %v, want a crash", a.withdraw(t.Context(), 7, 10, crash)) })
	crashing.Wait()

	server.Steal(t, "inner")
	err := b.withdraw(t.Context(), 7, 10, func(fencedstore.Fence, int64) error {
		return b.locker.TryDo(t.Context(), "inner", nil, func(context.Context, fencedstore.Fence) error { return nil })
	})
	wantError(t, err, fencedlock.ErrHeld)
	check(t, b.withdraw(t.Context(), 7, 10, noWork))
	wantBalance(t, b, 90)
}

// For this reason, docs/sql.md warns of a blind retry.
func TestLockThatEndsUnnoticedFailsAfterTheDebit(t *testing.T) {
	t.Parallel()
	server, a, _ := newReplicas(t)
	err := a.withdraw(t.Context(), 7, 10, func(f fencedstore.Fence, _ int64) error {
		server.Expire(f.Resource)
		return nil
	})
	wantError(t, err, fencedlock.ErrLost)
	wantBalance(t, a, 90)
}

func TestReplicasMayRepeatAReset(t *testing.T) {
	t.Parallel()
	_, a, b := newReplicas(t)
	var calls sync.WaitGroup
	for _, w := range []*worker{a, b, a, b} {
		calls.Go(func() { wantError(t, w.reset(t.Context(), 7, 50), nil) })
	}
	calls.Wait()
	wantBalance(t, a, 50)
}

func TestUnknownAccountIsNotFound(t *testing.T) {
	t.Parallel()
	_, a, _ := newReplicas(t)
	wantError(t, a.withdraw(t.Context(), 8, 10, noWork), fencedstore.ErrNotFound)
	wantBalance(t, a, 100)
}
