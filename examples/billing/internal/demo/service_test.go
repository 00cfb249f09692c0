package demo

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/examples/billing/service"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// deployment is the service's job on Postgres. Its three accounts owe 500, and have fees of 33, 36 and 39.
type deployment struct {
	*service.Job
	pool     *pgxpool.Pool
	redis    *locktest.Server
	requests atomic.Int64
}

func deploy(t *testing.T, provider http.HandlerFunc) *deployment {
	t.Helper()
	d := &deployment{pool: newTables(t, 3), redis: locktest.Start(t)}
	mail := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		d.requests.Add(1)
		provider(w, r)
	}))
	t.Cleanup(mail.Close)
	store, err := fencedpg.New(d.pool, nil)
	check(t, err)
	locker := d.redis.Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	d.Job = &service.Job{Locker: locker, Ledger: service.Repository{DB: store.RepoWith(nil)}, Mailer: service.HTTPMailer(mail.URL)}
	return d
}

func acceptAll(http.ResponseWriter, *http.Request) {}

func (d *deployment) exec(t *testing.T, sql string) {
	t.Helper()
	_, err := d.pool.Exec(t.Context(), sql)
	check(t, err)
}

func (d *deployment) want(t *testing.T, query, want string) {
	t.Helper()
	var got string
	if err := d.pool.QueryRow(t.Context(), query).Scan(&got); err != nil || got != want {
		t.Errorf("%s: got %q, %v, want %q", query, got, err, want)
	}
}

func (d *deployment) wantRequests(t *testing.T, want int64) {
	t.Helper()
	if got := d.requests.Load(); got != want {
		t.Errorf("the provider got %d requests, want %d", got, want)
	}
}

const balances = "SELECT string_agg(balance::text, ' ' ORDER BY id) FROM accounts"

// afterRead is a ledger that calls fn after it has read an account.
type afterRead struct {
	service.Ledger
	fn func(id int64)
}

func (l afterRead) Account(ctx context.Context, id int64) (service.Account, error) {
	defer l.fn(id)
	return l.Ledger.Account(ctx, id)
}

func TestServiceKeepsAConcurrentPayment(t *testing.T) {
	t.Parallel()
	d := deploy(t, acceptAll)
	d.Ledger = afterRead{d.Ledger, func(id int64) {
		d.exec(t, fmt.Sprint("UPDATE accounts SET balance = balance - 500 WHERE id = ", id))
	}}
	check(t, d.Run(t.Context(), night))
	d.want(t, balances, "33 36 39")
}

func TestServiceCatchesUpOnMissedNights(t *testing.T) {
	t.Parallel()
	d := deploy(t, acceptAll)
	check(t, d.Run(t.Context(), night))
	check(t, d.Run(t.Context(), night.AddDate(0, 0, 3)))
	check(t, d.Run(t.Context(), night.AddDate(0, 0, 1))) // a replica whose clock is behind
	d.want(t, balances, "632 644 656")
	d.wantRequests(t, 12)
}

func TestServiceGoesOnAfterABadAccountAndBillsItLater(t *testing.T) {
	t.Parallel()
	d, next := deploy(t, acceptAll), night.AddDate(0, 0, 1)
	d.exec(t, "ALTER TABLE invoices ADD CONSTRAINT bad CHECK (account_id <> 1 OR night <> '"+night.Format(time.DateOnly)+"')")
	if err := d.Run(t.Context(), next); !errors.Is(err, service.ErrRejected) {
		t.Errorf("got %v, want ErrRejected", err)
	}
	d.want(t, balances, "500 572 578")
	d.wantRequests(t, 4)
	d.exec(t, "ALTER TABLE invoices DROP CONSTRAINT bad")
	check(t, d.Run(t.Context(), next))
	d.want(t, balances, "566 572 578")
}

func TestServiceLeavesAFailingProviderAloneAndTheLedgerFree(t *testing.T) {
	t.Parallel()
	var d atomic.Pointer[deployment]
	d.Store(deploy(t, func(w http.ResponseWriter, _ *http.Request) {
		if d.Load().redis.Held(service.Resource) {
			t.Error("the ledger is locked during a request to the provider")
		}
		http.Error(w, "slow down", http.StatusTooManyRequests)
	}))
	if err := d.Load().Run(t.Context(), night); err == nil || !strings.Contains(err.Error(), "slow down") {
		t.Errorf("got %v, want the provider's explanation", err)
	}
	d.Load().wantRequests(t, 1)
	d.Load().want(t, "SELECT count(*)::text FROM outbox WHERE sent_at IS NULL", "3")
}

func TestServiceRecordsARejectedEmailAndDoesNotRepeatIt(t *testing.T) {
	t.Parallel()
	d := deploy(t, func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("to") != newAccount(2).Email {
			http.Error(w, "no such mailbox\x00\xff", http.StatusUnprocessableEntity)
		}
	})
	check(t, d.Run(t.Context(), night))
	check(t, d.Run(t.Context(), night))
	d.wantRequests(t, 3)
	d.want(t, "SELECT count(*) || ' ' || bool_and(rejection LIKE '%no such mailbox%') FROM outbox WHERE rejection IS NOT NULL", "2 true")
}

func TestReadmesStatementSendsTheEmailsOfABrokenAccountAgain(t *testing.T) {
	t.Parallel()
	var repaired atomic.Bool
	d := deploy(t, func(w http.ResponseWriter, r *http.Request) {
		switch to := r.FormValue("to"); {
		case to == newAccount(1).Email:
			http.Error(w, "no such mailbox", http.StatusUnprocessableEntity)
		case to == newAccount(2).Email && !repaired.Load():
			http.Error(w, "the sender is not verified", http.StatusUnprocessableEntity)
		}
	})
	check(t, d.Run(t.Context(), night))
	repaired.Store(true)
	readme, err := os.ReadFile("../../README.md")
	check(t, err)
	d.exec(t, regexp.MustCompile(`(?m)^UPDATE outbox .*`).FindString(string(readme)))
	check(t, d.Run(t.Context(), night))
	d.wantRequests(t, 4)
	d.want(t, "SELECT count(*)::text FROM outbox WHERE sent_at IS NOT NULL AND rejection IS NULL", "2")
}

func TestServiceGivesAReplacedInvoiceANewKey(t *testing.T) {
	t.Parallel()
	d := deploy(t, acceptAll)
	check(t, d.Run(t.Context(), night))
	d.exec(t, "DELETE FROM invoices WHERE account_id = 1")
	check(t, d.Run(t.Context(), night))
	d.want(t, "SELECT count(DISTINCT key)::text FROM outbox", "4")
}

// hurriedLocker turns any MaxHold into a short one.
type hurriedLocker struct{ service.Locker }

func (l hurriedLocker) Do(ctx context.Context, name string, opts *fencedlock.AcquireOptions, fn func(context.Context, fencedstore.Fence) error) error {
	if opts == nil || opts.MaxHold == 0 {
		return errors.New("no MaxHold")
	}
	return l.Locker.Do(ctx, name, &fencedlock.AcquireOptions{MaxHold: 500 * time.Millisecond}, fn)
}

func TestServiceGivesUpTheLockWhenAQueryIsStuck(t *testing.T) {
	t.Parallel()
	d := deploy(t, acceptAll)
	d.Locker = hurriedLocker{d.Locker}
	tx, err := d.pool.Begin(t.Context())
	check(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	_, err = tx.Exec(t.Context(), "LOCK accounts")
	check(t, err)
	if err := d.Run(t.Context(), night); !errors.Is(err, fencedlock.ErrLost) || d.redis.Held(service.Resource) {
		t.Errorf("got %v, want ErrLost and a free lock", err)
	}
}

func TestDemoDoesNotMakeTheServiceStale(t *testing.T) {
	t.Parallel()
	d := deploy(t, acceptAll)
	store, err := fencedpg.New(d.pool, nil)
	check(t, err)
	// The demo has a Redis of its own, and claims in the service's database.
	demo := watchedLocker{locktest.Start(t).Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{store}}), &worker{emit: func(step) {}}}
	d.Ledger = afterRead{d.Ledger, func(int64) {
		check(t, demo.Do(t.Context(), service.Resource, nil, func(context.Context, fencedstore.Fence) error { return nil }))
	}}
	check(t, d.Run(t.Context(), night))
}

// runBeside runs the job while another transaction keeps the locks of sql. It wants ErrRejected.
func (d *deployment) runBeside(t *testing.T, sql string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	tx, err := d.pool.Begin(ctx)
	check(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	_, err = tx.Exec(ctx, sql)
	check(t, err)
	if err := d.Run(ctx, night); !errors.Is(err, service.ErrRejected) {
		t.Errorf("got %v, want ErrRejected", err)
	}
}

func TestServiceGoesOnAfterALockedAccountAndBillsItLater(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for name, sql := range map[string]string{
		"locked":   "SELECT FROM accounts WHERE id = 2 FOR UPDATE",
		"updated":  "UPDATE accounts SET balance = 0 WHERE id = 2",
		"invoiced": "INSERT INTO invoices SELECT id, opened, fee FROM accounts WHERE id = 2",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := deploy(t, acceptAll)
			d.runBeside(t, sql)
			d.want(t, balances, "533 500 539")
			check(t, d.Run(t.Context(), night))
			d.want(t, balances, "533 536 539")
			d.wantRequests(t, 3)
		})
	}
}

func TestServiceGoesOnAfterALockedEmailAndMarksItLater(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	const unsent = "SELECT count(*)::text FROM outbox WHERE sent_at IS NULL"
	d := deploy(t, acceptAll)
	d.exec(t, "INSERT INTO outbox VALUES ('a', '', ''), ('b', '', '')")
	d.runBeside(t, "SELECT FROM outbox FOR UPDATE")
	d.wantRequests(t, 5)
	d.want(t, unsent, "2")
	check(t, d.Run(t.Context(), night))
	d.want(t, unsent, "0")
}

func TestServiceStopsSendingIfNoEmailCanBeMarked(t *testing.T) {
	t.Parallel()
	d := deploy(t, acceptAll)
	d.exec(t, "ALTER TABLE outbox ADD CHECK (sent_at IS NULL)")
	err := d.Run(t.Context(), night)
	if refusal, ok := errors.AsType[*pgconn.PgError](err); !ok || refusal.Code != "23514" {
		t.Errorf("got %v, want 23514", err)
	}
	d.wantRequests(t, 1)
}

// The README says that the unique constraint alone prevents the duplicates of -unsafe.
func TestConstraintRefusesADuplicateInvoiceWithoutAFence(t *testing.T) {
	t.Parallel()
	d := deploy(t, acceptAll)
	plain := service.Repository{DB: d.pool}
	late := &service.Job{Ledger: afterRead{plain, func(int64) {
		check(t, (&service.Job{Ledger: plain}).BillAll(t.Context(), night))
	}}}
	if err := late.Bill(t.Context(), night, 1); !testdb.IsDuplicate(err) {
		t.Errorf("got %v, want a unique violation", err)
	}
	d.want(t, balances, "533 536 539")
}
