package fenced_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// saveAsStaleHolder claims two fences, and calls save with the older one. A guarded save then returns
// a fencedstore.ErrStale. Users have this recipe from the manuals of earlier releases, so it must
// keep working.
func saveAsStaleHolder(ctx context.Context, store fencedstore.Claimer, save func(context.Context) error) error {
	older := fencedstore.Fence{Resource: "ledger", ID: time.Now().UnixMicro(), Holder: fencedstore.NewHolder()}
	newer := fencedstore.Fence{Resource: older.Resource, ID: older.ID + 1, Holder: fencedstore.NewHolder()}
	if err := errors.Join(store.Claim(ctx, older), store.Claim(ctx, newer)); err != nil {
		return errors.New("cannot claim: " + err.Error()) // not wrapped: only save may return ErrStale
	}
	return save(fencedstore.NewContext(ctx, older)) // the context that Do would give it
}

func TestRecipeForAStaleHolderIsRefused(t *testing.T) {
	t.Parallel()
	server := testenv.SharedPostgres(t)
	db, err := postgres.OpenSQL("pgx", server.DirectURL(testdb.New(t, server)), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = db.Close() }()
	if _, err := db.ExecContext(t.Context(), "CREATE TABLE invoices (amount int)"); err != nil {
		t.Fatal(err)
	}
	billAccounts := func(ctx context.Context) error {
		_, err := db.ExecContext(ctx, "INSERT INTO invoices VALUES (30)")
		return err
	}
	store, err := postgres.NewSQL(db, nil)
	if err != nil {
		t.Fatal(err)
	}
	saved := false
	err = saveAsStaleHolder(t.Context(), store, func(ctx context.Context) error {
		saved = true
		return billAccounts(ctx)
	})
	if !saved || !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("a stale holder got %v, want ErrStale from its write", err)
	}
	var n int
	if err := db.QueryRowContext(t.Context(), "SELECT count(*) FROM invoices").Scan(&n); err != nil || n != 0 {
		t.Errorf("got %d invoices, %v, want none", n, err)
	}

	if _, err := store.Raise(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	err = saveAsStaleHolder(t.Context(), store, func(ctx context.Context) error {
		return billAccounts(fencedstore.WithoutFences(ctx))
	})
	if errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("after Raise, the recipe passes for a job that drops its fence: %v", err)
	}
}

// billAll goes on after a bad account, but not after the end of the lock. docs/errors.md shows its loop.
func billAll(ctx context.Context, accounts []int64, bill func(context.Context, int64) error) error {
	var failed error // keeps only the last error: in an outage, a list of all would be huge
	for _, account := range accounts {
		if ctx.Err() != nil {
			return errors.Join(failed, context.Cause(ctx))
		}
		err := bill(ctx, account)
		if err == nil {
			continue
		}
		slog.WarnContext(ctx, "billing an account has failed", "account", account, "err", err)
		failed = err
		if fencedstore.IsRefused(err) {
			break
		}
	}
	return failed
}

func TestBillAllStopsAsTheGuideSays(t *testing.T) {
	t.Parallel()
	for cause, want := range map[error]int{
		errors.New("bad account"): 3, fencedstore.ErrStale: 1, fencedstore.ErrFenceReused: 1, fencedstore.ErrNotClaimed: 1,
	} {
		calls := 0
		err := billAll(t.Context(), []int64{1, 2, 3}, func(context.Context, int64) error {
			calls++
			return fmt.Errorf("bill: %w", cause) // the loop must recognize a wrapped refusal
		})
		if !errors.Is(err, cause) || calls != want {
			t.Errorf("got %v after %d calls, want %v after %d", err, calls, cause, want)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if err := billAll(ctx, []int64{1, 2}, func(context.Context, int64) error { cancel(); return nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("an unfinished job got %v, want Canceled", err)
	}
}

func TestBillAllStopsAfterAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	locker := locktest.Start(t).Locker(t, nil)
	calls := 0
	var loopErr error
	err := locker.Do(t.Context(), "billing", nil, func(ctx context.Context, f fencedstore.Fence) error {
		loopErr = billAll(ctx, []int64{1, 2, 3}, func(ctx context.Context, _ int64) error {
			calls++
			return fmt.Errorf("bill: %w", fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Op: "write", Fence: f}))
		})
		return loopErr
	})
	if calls != 1 || !errors.Is(loopErr, fencedstore.ErrUnknownOutcome) {
		t.Errorf("the loop got %v after %d calls, want an unknown outcome after 1", loopErr, calls)
	}
	if !errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("Do got %v, want an unknown outcome", err)
	}
}

// This test replaces the output of the default logger, so it is not parallel.
func TestBillAllLogsEachBadAccountAndReturnsAShortError(t *testing.T) {
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	accounts := make([]int64, 1000)
	for i := range accounts {
		accounts[i] = int64(i)
	}
	errDown := errors.New("the database is down")
	err := billAll(t.Context(), accounts, func(context.Context, int64) error { return errDown })
	if !errors.Is(err, errDown) || len(err.Error()) > 1000 {
		t.Errorf("got %.100v, want a short error with the cause", err)
	}
	if got := strings.Count(logged.String(), " account="); got != len(accounts) {
		t.Errorf("the log names %d accounts, want %d", got, len(accounts))
	}
}
