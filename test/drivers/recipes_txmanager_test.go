package drivers_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	trmpgx "github.com/avito-tech/go-transaction-manager/drivers/pgxv5/v2"
	"github.com/avito-tech/go-transaction-manager/trm/v2/manager"
	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

type debitFunc = func(ctx context.Context, db postgres.DBTX, id, amount int64) error

// withdrawWithManager is the recipe of docs/postgres.md for a transaction manager.
func withdrawWithManager(ctx context.Context, w *Wallet, id, amount int64, debit debitFunc) error {
	txManager := manager.Must(trmpgx.NewDefaultFactory(w.repo)) // at start-up; was pool
	return w.locker.Do(ctx, fmt.Sprint("account/", id), nil, func(ctx context.Context, _ fencedstore.Fence) error {
		return txManager.Do(ctx, func(ctx context.Context) error {
			db := trmpgx.DefaultCtxGetter.DefaultTrOrDB(ctx, w.repo) // in your repository; was pool
			return debit(ctx, db, id, amount)
		})
	})
}

func TestManagerCommitsAndRollsBackUnderDo(t *testing.T) {
	t.Parallel()
	w, _ := startWallet(t)
	check(t, errorOf(w.repo.Exec(t.Context(), "SELECT fencedstore.protect_by('account', 'id', 'account/')")))
	check(t, withdrawWithManager(t.Context(), w, 7, 30, debit))
	err := withdrawWithManager(t.Context(), w, 7, 30, func(ctx context.Context, db postgres.DBTX, id, amount int64) error {
		check(t, debit(ctx, db, id, amount))
		return errUndo
	})
	if !errors.Is(err, errUndo) {
		t.Errorf("got %v, want the function's error", err)
	}
	if err := withdrawWithManager(t.Context(), w, 8, 1, debit); !errors.Is(err, pgx.ErrNoRows) {
		t.Errorf("a missing account: got %v, want ErrNoRows", err)
	}
	w.wantBalance(t, 70)
}

func TestManagerIsRefusedAfterATakeover(t *testing.T) {
	t.Parallel()
	w, server := startWallet(t)
	overtake := func(context.Context, fencedstore.Fence, fencedlock.Acquisition) {
		check(t, w.store.Claim(t.Context(), server.Steal(t, "account/7")))
	}
	w.locker = server.Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{w.store}, Hooks: &fencedlock.Hooks{Acquired: overtake}})
	err := withdrawWithManager(t.Context(), w, 7, 30, debit)
	if !errors.Is(err, fencedstore.ErrStale) || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want a plain ErrStale", err)
	}
	w.wantBalance(t, 100)
}

// The manager wraps the error of a commit, and the request handler must still find its class.
func TestManagerPassesAnUnknownOutcomeOn(t *testing.T) {
	t.Parallel()
	server := testenv.NewPostgres(t)
	w, _ := startWalletOn(t, openPool(t, server.URL("postgres")))
	err := withdrawWithManager(t.Context(), w, 7, 30, func(ctx context.Context, db postgres.DBTX, id, amount int64) error {
		defer server.Proxy.LoseReply("commit")
		return debit(ctx, db, id, amount)
	})
	if !errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want ErrUnknownOutcome", err)
	}
	w.wantBalance(t, 70)
}

// Before 2.0.4, the manager rolls back on another goroutine when the context ends. The race detector
// then fails this test.
func TestManagerRollsBackIfItsContextEndsDuringAQuery(t *testing.T) {
	t.Parallel()
	w, _ := startWallet(t)
	err := withdrawWithManager(t.Context(), w, 7, 30, func(ctx context.Context, db postgres.DBTX, id, amount int64) error {
		check(t, debit(ctx, db, id, amount))
		time.AfterFunc(10*time.Millisecond, func() { _ = w.locker.Close() })
		return errorOf(db.Exec(ctx, "SELECT pg_sleep(60)"))
	})
	if !errors.Is(err, fencedlock.ErrLost) || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want a plain ErrLost", err)
	}
	w.wantBalance(t, 100)
}
