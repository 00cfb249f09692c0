package drivers_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// This file has the path of docs/postgres.md for a pgx pool, and the README's set-up for a pool.

type Wallet struct {
	repo   *postgres.Repo // was *pgxpool.Pool
	store  *postgres.Store
	locker *fencedlock.Locker // close it at shutdown
}

func NewWallet(ctx context.Context, pool *pgxpool.Pool, rdb *redis.Client) (*Wallet, error) {
	db := stdlib.OpenDBFromPool(pool)
	defer func() { _ = db.Close() }()
	if _, err := migrate.Up(ctx, db); err != nil { // installs fenced's schema
		return nil, err
	}
	store, err := postgres.New(pool, nil)
	if err != nil {
		return nil, err
	}
	repo := store.RepoWith(&postgres.RepoOptions{AllowUnfenced: true}) // by default, a query outside a lock fails
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	return &Wallet{repo: repo, store: store, locker: locker}, err
}

func (w *Wallet) Withdraw(ctx context.Context, id, amount int64) error {
	return w.locker.Do(ctx, fmt.Sprint("account/", id), nil, func(ctx context.Context, _ fencedstore.Fence) error {
		return pgx.BeginFunc(ctx, w.repo, func(tx pgx.Tx) error { return debit(ctx, tx, id, amount) })
	})
}

func (w *Wallet) WithdrawWithDoTx(ctx context.Context, id, amount int64) error {
	names := []string{fmt.Sprint("account/", id)}
	return fencedlock.DoTx(ctx, w.locker, w.store, names, nil, func(ctx context.Context, tx pgx.Tx) error {
		return debit(ctx, tx, id, amount)
	})
}

func (w *Wallet) InvoiceMonthly(ctx context.Context, zone *time.Location) error {
	job := fencedlock.Job{Name: "invoices", Months: 1, Location: zone}
	return w.locker.Every(ctx, "invoicing", job, nil, func(ctx context.Context, _ fencedstore.Fence, due time.Time) error {
		// A repeated run selects the same accounts, and skips those that have their invoice.
		_, err := w.repo.Exec(ctx, `INSERT INTO invoice (account, month) SELECT id, $1 FROM account WHERE opened < $2
			ON CONFLICT (account, month) DO NOTHING`, due.Format("2006-01"), due)
		return err
	})
}

// debit reads and then writes, so it loses updates without a lock.
func debit(ctx context.Context, db postgres.DBTX, id, amount int64) error {
	var balance int64
	if err := db.QueryRow(ctx, "SELECT balance FROM account WHERE id = $1", id).Scan(&balance); err != nil {
		return err
	}
	return errorOf(db.Exec(ctx, "UPDATE account SET balance = $1 WHERE id = $2", balance-amount, id))
}

const walletTables = `CREATE TABLE account (id bigint PRIMARY KEY, balance bigint, opened timestamptz);
	CREATE TABLE invoice (account bigint, month text, PRIMARY KEY (account, month));
	INSERT INTO account VALUES (7, 100, '2020-01-01')`

// startWallet returns a Wallet on a new database, in which account 7 has 100. Its pool has a single
// connection, so no sample may need two.
func startWallet(t *testing.T) (*Wallet, *locktest.Server) {
	t.Helper()
	return startWalletOn(t, openPool(t, withParam(testenv.Database(t), "pool_max_conns=1")))
}

func startWalletOn(t *testing.T, pool *pgxpool.Pool) (*Wallet, *locktest.Server) {
	t.Helper()
	check(t, errorOf(pool.Exec(t.Context(), walletTables)))
	server := locktest.Start(t)
	w, err := NewWallet(t.Context(), pool, server.Client(t))
	check(t, err)
	closeAtEnd(t, w.locker)
	return w, server
}

func (w *Wallet) wantBalance(t *testing.T, want int64) {
	t.Helper()
	var got int64
	check(t, w.repo.QueryRow(t.Context(), "SELECT balance FROM account WHERE id = 7").Scan(&got))
	if got != want {
		t.Errorf("got the balance %d, want %d", got, want)
	}
}

func TestWalletWritesAProtectedTableWithBothCalls(t *testing.T) {
	t.Parallel()
	w, _ := startWallet(t)
	const protect = "SELECT fencedstore.protect_by('account', 'id', 'account/')"
	if _, err := w.repo.Exec(t.Context(), protect); err != nil {
		t.Fatal(err)
	}
	if err := w.Withdraw(t.Context(), 7, 30); err != nil {
		t.Errorf("a write has no fence, or has failed: %v", err)
	}
	check(t, w.WithdrawWithDoTx(t.Context(), 7, 30))
	w.wantBalance(t, 40)
}

// The manual's test relies on this refusal. A stale holder would not show it, because its read fails first.
func TestProtectedTableFindsAWriteOnThePoolAfterAGuardedRead(t *testing.T) {
	t.Parallel()
	pool := openPool(t, testenv.Database(t))
	w, _ := startWalletOn(t, pool)
	check(t, errorOf(pool.Exec(t.Context(), "SELECT fencedstore.protect_by('account', 'id', 'account/')")))
	err := w.locker.Do(t.Context(), "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		check(t, errorOf(w.repo.Exec(ctx, "SELECT FROM account")))
		return debit(ctx, pool, 7, 30)
	})
	if refusal, ok := errors.AsType[*pgconn.PgError](err); !ok || refusal.Code != "ZF004" {
		t.Errorf("got %v, want SQLSTATE ZF004", err)
	}
}

func TestWalletRefusesAStaleHolder(t *testing.T) {
	t.Parallel()
	w, server := startWallet(t)
	err := w.locker.Do(t.Context(), "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		successor := server.Steal(t, "account/7")
		if err := w.store.Claim(t.Context(), successor); err != nil {
			t.Fatal(err)
		}
		return debit(ctx, w.repo, 7, 30)
	})
	if !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("a stale holder got %v, want ErrStale", err)
	}
	w.wantBalance(t, 100)
}

func TestRepeatedMonthlyRunInvoicesTheAccountsFromBeforeItsPeriod(t *testing.T) {
	t.Parallel()
	for _, hours := range []int{-8, 1} {
		w, _ := startWallet(t)
		runOnAnEmptyRedis := func() (due time.Time) {
			ctx, stop := context.WithTimeout(t.Context(), time.Minute)
			defer stop()
			hooks := &fencedlock.Hooks{JobSucceeded: func(_ context.Context, _ string, _ fencedlock.Job, start, _ time.Time) {
				due = start
				stop()
			}}
			w.locker = locktest.Start(t).Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{w.store}, Hooks: hooks})
			if err := w.InvoiceMonthly(ctx, time.FixedZone("local", hours*60*60)); !errors.Is(err, context.Canceled) {
				t.Fatalf("no run has succeeded: %v", err)
			}
			return due
		}
		due := runOnAnEmptyRedis()
		const open = "INSERT INTO account VALUES (8, 100, $1), (9, 100, $2)"
		check(t, errorOf(w.repo.Exec(t.Context(), open, due.Add(-time.Minute), due.Add(time.Minute))))
		runOnAnEmptyRedis()

		var got []int64
		const invoiced = "SELECT array_agg(account ORDER BY account) FROM invoice WHERE month = $1"
		check(t, w.repo.QueryRow(t.Context(), invoiced, due.Format("2006-01")).Scan(&got))
		if want := []int64{7, 8}; !slices.Equal(got, want) {
			t.Errorf("at UTC%+d: got invoices for %v, want %v", hours, got, want)
		}
	}
}

func TestReadmeSetsUpAPool(t *testing.T) {
	t.Parallel()
	ctx, pool := t.Context(), openPool(t, testenv.Database(t))
	check(t, errorOf(pool.Exec(ctx, walletTables)))
	check := func(err error) { check(t, err) }

	db := stdlib.OpenDBFromPool(pool) // only for migrate.Up
	_, err := migrate.Up(ctx, db)
	check(errors.Join(err, db.Close()))
	store, err := postgres.New(pool, nil)
	check(err)
	repo := store.RepoWith(&postgres.RepoOptions{AllowUnfenced: true}) // use it in place of pool

	stale := fencedstore.NewContext(ctx, claimed(t, store, 5))
	check(debit(stale, repo, 7, 30))
	claimed(t, store, 6)
	if err := debit(stale, repo, 7, 30); !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
}
