package manual_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// These tests run the README's set-up and its three calls.

// withReplica calls fn with a Service that has the README's set-up.
func withReplica(ctx context.Context, url string, rdb *redis.Client, check func(error), fn func(*Service)) {
	db, err := postgres.OpenSQL("pgx", url, nil) // was sql.Open
	check(err)
	_, err = migrate.Up(ctx, db) // creates fenced's own tables
	check(err)
	store, err := postgres.NewSQL(db, nil)
	check(err)
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	check(err)
	defer locker.Close() //nolint:errcheck // as in the README
	s := &Service{locker: locker, store: store, accounts: Accounts{db: db}}
	fn(s)
	check(db.Close())
}

// newBankWithPayments returns a bank whose balances cannot fall below 50.
func newBankWithPayments(t *testing.T) (bank, *Service) {
	t.Helper()
	b := newBank(t)
	_, err := b.pool.Exec(t.Context(), `CREATE TABLE payment (account int, request text, amount int, PRIMARY KEY (account, request));
		ALTER TABLE account ADD CHECK (balance >= 50), ADD opened date DEFAULT '2020-01-01'`)
	must(t, err)
	return b, &Service{locker: b.locker, store: b.store, accounts: Accounts{db: b.db}}
}

// payments lists the keys of an account's payments.
func (b bank) payments(t *testing.T, id int64) (keys string) {
	t.Helper()
	const query = "SELECT coalesce(string_agg(request, ' ' ORDER BY request), '') FROM payment WHERE account = $1"
	must(t, b.pool.QueryRow(t.Context(), query, id).Scan(&keys))
	return keys
}

func (b bank) wantPayments(t *testing.T, want string) {
	t.Helper()
	if got := b.payments(t, 7); got != want {
		t.Errorf("account 7 has the payments %q, want %q", got, want)
	}
}

// overtake takes the lock of account 7 from its holder, and lets a successor claim it.
func (b bank) overtake(t *testing.T) {
	t.Helper()
	must(t, b.rdb.Del(t.Context(), "fenced:{account/7}:lock").Err())
	successor, err := fencedlock.New(b.rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{b.store}})
	must(t, err)
	defer func() { _ = successor.Close() }()
	must(t, successor.TryDo(t.Context(), "account/7", nil, func(context.Context, fencedstore.Fence) error { return nil }))
}

func wantBrokenConstraint(t *testing.T, err error) {
	t.Helper()
	const checkViolation = "23514"
	if refusal, ok := errors.AsType[*pgconn.PgError](err); !ok || refusal.Code != checkViolation {
		t.Errorf("got %v, want that the balance breaks its constraint", err)
	}
}

func TestPaymentIsWholeAndSafeToRepeat(t *testing.T) {
	t.Parallel()
	b, s := newBankWithPayments(t)
	for range 2 {
		must(t, s.Pay(t.Context(), 7, "first", 30))
	}
	wantBrokenConstraint(t, s.Pay(t.Context(), 7, "second", 30))
	b.wantPayments(t, "first")
	b.wantBalances(t, "70 100")
}

func TestOneStoreGuardsEveryWrappedHandleOnItsDatabase(t *testing.T) {
	t.Parallel()
	b, s := newBankWithPayments(t)
	other, err := postgres.OpenSQL("pgx", b.url, nil)
	must(t, err)
	defer func() { _ = other.Close() }()
	for _, db := range []*sql.DB{b.db, other} {
		s.accounts = Accounts{db: db}
		_, err := b.pool.Exec(t.Context(), "TRUNCATE payment; INSERT INTO payment VALUES (7, 'first', 10)")
		must(t, err)
		must(t, s.Recalculate(t.Context(), 7))

		_, err = b.pool.Exec(t.Context(), "INSERT INTO payment VALUES (7, 'second', 10)")
		must(t, err)
		s.accounts.stall = func() { b.overtake(t) }
		if err := s.Recalculate(t.Context(), 7); !errors.Is(err, fencedstore.ErrStale) {
			t.Errorf("got %v, want ErrStale", err)
		}
		b.wantBalances(t, "90 100")
	}
}

func TestBillingGoesOnAfterABadAccountAndChargesOnce(t *testing.T) {
	t.Parallel()
	b, s := newBankWithPayments(t)
	must(t, s.Pay(t.Context(), 7, "all", 50))
	wantBrokenConstraint(t, billByHand(t.Context(), s, "2026-12-31T02:00:00Z"))
	b.wantBalances(t, "50 99")

	must(t, s.Pay(t.Context(), 7, "refund", -10))
	must(t, billByHand(t.Context(), s, "2026-12-31T02:00:00Z"))
	b.wantBalances(t, "59 99")
}

// This test is not parallel, because it replaces the default logger.
func TestBillingLogsEachBadAccountAndReturnsOneError(t *testing.T) {
	b, s := newBankWithPayments(t)
	must(t, errors.Join(s.Pay(t.Context(), 7, "all", 50), s.Pay(t.Context(), 8, "all", 50)))
	log := testenv.CaptureDefaultLog(t)
	err := billByHand(t.Context(), s, "2026-12-31T02:00:00Z")
	wantBrokenConstraint(t, err)
	if strings.Count(log.String(), " account=") != 2 || strings.Count(err.Error(), "SQLSTATE") != 1 {
		t.Errorf("got %q and the log %q, want one cause, and both accounts in the log", err, log)
	}
	b.wantBalances(t, "50 50")
}

func TestBillingSparesAnAccountThatWasOpenedLater(t *testing.T) {
	t.Parallel()
	b, s := newBankWithPayments(t)
	must(t, billByHand(t.Context(), s, "2020-01-01T02:00:00Z"))
	b.wantBalances(t, "100 100")
}

// On this day, the clocks of Santiago skip midnight.
func TestRunByHandUsesTheKeyOfTheScheduledRun(t *testing.T) {
	t.Parallel()
	b, s := newBankWithPayments(t)
	santiago, err := time.LoadLocation("America/Santiago")
	must(t, err)
	must(t, billByHand(t.Context(), s, "2027-09-05T02:00:00-03:00"))
	must(t, s.Bill(t.Context(), time.Date(2027, time.September, 5, 2, 0, 0, 0, santiago)))
	b.wantPayments(t, "fee/2027-09-05")
}

// An unknown outcome ends the lock of the whole run, and not only that of its account.
func TestBillingGetsPastAnAccountWhoseOutcomeIsAlwaysUnknown(t *testing.T) {
	t.Parallel()
	b, s := newBankWithPayments(t)
	_, err := b.pool.Exec(t.Context(), `
		CREATE FUNCTION hang_up() RETURNS trigger LANGUAGE plpgsql AS
			'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(1); RETURN NULL; END';
		CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON payment INITIALLY DEFERRED
			FOR EACH ROW WHEN (NEW.account = 7) EXECUTE FUNCTION hang_up()`)
	must(t, err)
	testenv.Eventually(t, time.Minute, "the other account is billed", func() bool {
		if err := billByHand(t.Context(), s, "2026-12-31T02:00:00Z"); !errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Fatalf("got %v, want ErrUnknownOutcome", err)
		}
		return b.payments(t, 8) != ""
	})
	b.wantBalances(t, "100 99")
}

func TestBillingFailsIfItsContextEndsBeforeTheLastAccount(t *testing.T) {
	t.Parallel()
	b, s := newBankWithPayments(t)
	ctx, shutDown := context.WithCancel(t.Context())
	defer shutDown()
	hooks := &fencedlock.Hooks{Released: func(context.Context, fencedstore.Fence, time.Duration) { shutDown() }}
	s.locker = locktest.Start(t).Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{b.store}, Hooks: hooks})
	if err := s.Bill(ctx, time.Now()); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
	if first, second := b.payments(t, 7), b.payments(t, 8); (first == "") == (second == "") {
		t.Errorf("got the payments %q and %q, want exactly one", first, second)
	}
}

func TestRecipeForTestsRunsTheNightlyJob(t *testing.T) {
	t.Parallel()
	b, s := newBankWithPayments(t)
	untilSuccess(t, locktest.Start(t), func(ctx context.Context, locker *fencedlock.Locker) error {
		s.locker = locker
		return s.BillNightly(ctx, time.UTC)
	}, b.store)
	b.wantBalances(t, "99 99")
}

func TestReplicasBillANightOnceBehindARecalculation(t *testing.T) {
	t.Parallel()
	b, s := newBankWithPayments(t)
	zone := time.FixedZone("noon", (12-time.Now().UTC().Hour())*60*60) // no second night begins during the test
	today := time.Now().In(zone).Format(time.DateOnly)
	check := func(err error) {
		if err != nil {
			t.Error(err)
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	var replicas sync.WaitGroup
	defer replicas.Wait()
	defer stop()
	s.accounts.stall = func() {
		for range 2 {
			replicas.Go(func() {
				withReplica(t.Context(), b.url, b.rdb, check, func(s *Service) {
					if err := s.BillNightly(ctx, zone); !errors.Is(err, context.Canceled) {
						t.Errorf("got %v, want context.Canceled", err)
					}
				})
			})
		}
		testenv.Eventually(t, time.Minute, "the free account is billed", func() bool { return b.payments(t, 8) != "" })
		b.wantPayments(t, "")
	}
	must(t, s.Recalculate(t.Context(), 7))
	testenv.Eventually(t, time.Minute, "the other account is billed", func() bool { return b.payments(t, 7) != "" })

	must(t, billByHand(t.Context(), s, today+"T02:00:00"+time.Now().In(zone).Format("Z07:00")))
	b.wantPayments(t, "fee/"+today)
	b.wantBalances(t, "99 99")
}

func TestWriteBesideTheTransactionIsRefusedOrSurvives(t *testing.T) {
	t.Parallel()
	b, _ := newBankWithPayments(t)
	const insert = "INSERT INTO payment VALUES (7, 'beside', 30)"
	err := fencedlock.DoTx(t.Context(), b.locker, b.store, []string{"account/7"}, nil, func(ctx context.Context, _ *sql.Tx) error {
		_, err := b.pool.Exec(ctx, insert)
		must(t, err)
		_, err = b.db.ExecContext(ctx, payOne)
		return err
	})
	if !errors.Is(err, fencedstore.ErrInvalidArgument) {
		t.Errorf("the wrapped handle got %v, want ErrInvalidArgument", err)
	}
	b.wantPayments(t, "beside")
	b.wantBalances(t, "100 100")
}

func TestNameThatIsTooLongIsAnInvalidArgument(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	names := []string{strings.Repeat("7", 513)}
	err := fencedlock.DoTx(t.Context(), b.locker, b.store, names, nil, func(context.Context, *sql.Tx) error { return nil })
	if !errors.Is(err, fencedstore.ErrInvalidArgument) {
		t.Errorf("got %v, want ErrInvalidArgument", err)
	}
}
