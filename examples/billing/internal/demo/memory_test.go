package demo

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/examples/billing/service"
	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// books is a ledger with two accounts.
type books struct {
	service.Ledger
	store fencedstore.Claimer
	audit func(context.Context) (audit, error)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// onBothLedgers runs test on the ledger in memory, and on the repository that it stands in for.
func onBothLedgers(t *testing.T, unsafe bool, test func(*testing.T, books)) {
	t.Helper()
	t.Run("memory", func(t *testing.T) {
		t.Parallel()
		m, err := newMemoryLedger(t.Context(), 2, unsafe)
		check(t, err)
		test(t, books{m, m.store, m.audit})
	})
	t.Run("Postgres", func(t *testing.T) {
		t.Parallel()
		pool := newTables(t, 2)
		store, err := fencedpg.New(pool, nil)
		check(t, err)
		if unsafe {
			_, err = pool.Exec(t.Context(), "ALTER TABLE invoices DROP CONSTRAINT invoice_once")
			check(t, err)
		}
		test(t, books{service.Repository{DB: store.RepoWith(nil)}, store, func(ctx context.Context) (a audit, err error) {
			err = pool.AcquireFunc(ctx, func(c *pgxpool.Conn) error { a, err = auditTables(ctx, c.Conn()); return err })
			return a, err
		}})
	})
}

// claim returns a context with a fence that is claimed at the ledger's store.
func (b books) claim(t *testing.T, id int64) context.Context {
	t.Helper()
	f := fencedstore.Fence{Resource: service.Resource, ID: id, Holder: fencedstore.NewHolder()}
	check(t, b.store.Claim(t.Context(), f))
	return fencedstore.NewContext(t.Context(), f)
}

func (b books) want(t *testing.T, want audit) {
	t.Helper()
	if got, err := b.audit(t.Context()); err != nil || got != want {
		t.Errorf("the audit says %+v, %v, want %+v", got, err, want)
	}
}

var (
	invoice = service.Invoice{AccountID: 1, Night: night, Amount: newAccount(1).Fee}
	email   = service.Email{Key: "k", To: "a@example.com", Body: "text"}
)

func TestBillStoresInvoiceBalanceAndEmailOnce(t *testing.T) {
	t.Parallel()
	onBothLedgers(t, false, func(t *testing.T, b books) {
		t.Helper()
		ctx := b.claim(t, 1)
		if a, err := b.Account(ctx, 2); err != nil || a != newAccount(2) {
			t.Errorf("account 2 is %+v, %v", a, err)
		}
		check(t, b.Bill(ctx, invoice, email))
		if err := b.Bill(ctx, invoice, service.Email{Key: "second"}); err == nil {
			t.Error("billed twice")
		}
		b.want(t, audit{Accounts: 2, Invoices: 1})
		next := night.AddDate(0, 0, 1)
		all := []service.Due{{AccountID: 1, Night: next}, {AccountID: 2, Night: night}, {AccountID: 2, Night: next}}
		for night, want := range map[time.Time][]service.Due{night.AddDate(0, 0, -1): nil, night: all[1:2], next: all} {
			if due, err := b.Unbilled(ctx, night); err != nil || !slices.Equal(due, want) {
				t.Errorf("unbilled up to %v are %v, %v, want %v", night, due, err, want)
			}
		}
		for _, want := range [][]service.Email{{email}, nil} {
			if got, err := b.Unsent(ctx); err != nil || !slices.Equal(got, want) {
				t.Errorf("unsent are %v, %v, want %v", got, err, want)
			}
			check(t, b.MarkSent(ctx, email.Key, ""))
		}
	})
}

func TestEveryCallNeedsTheNewestFence(t *testing.T) {
	t.Parallel()
	onBothLedgers(t, false, func(t *testing.T, b books) {
		t.Helper()
		stale, newest := b.claim(t, 1), b.claim(t, 2)
		for want, ctx := range map[error]context.Context{fencedstore.ErrNoFence: t.Context(), fencedstore.ErrStale: stale} {
			_, unbilled := b.Unbilled(ctx, night)
			_, account := b.Account(ctx, 1)
			_, unsent := b.Unsent(ctx)
			for i, err := range []error{unbilled, account, unsent, b.Bill(ctx, invoice, email), b.MarkSent(ctx, email.Key, "")} {
				if !errors.Is(err, want) {
					t.Errorf("call %d: got %v, want %v", i, err, want)
				}
			}
		}
		b.want(t, audit{Accounts: 2})
		if got, err := b.Unsent(newest); err != nil || len(got) > 0 {
			t.Errorf("refused calls left %v, %v in the outbox", got, err)
		}
	})
}

func TestAuditFindsDuplicatesAndWrongBalances(t *testing.T) {
	t.Parallel()
	onBothLedgers(t, true, func(t *testing.T, b books) {
		t.Helper()
		ctx := b.claim(t, 1)
		for _, key := range []string{"a", "b", "c"} {
			check(t, b.Bill(ctx, invoice, service.Email{Key: key}))
		}
		b.want(t, audit{Accounts: 2, Invoices: 3, Duplicates: 2, WrongBalances: 1})
	})
}
