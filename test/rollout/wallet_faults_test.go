package rollout_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/wrappertest"
)

// These tests run DoTx, and the request handler around DoTx and Do, under the five conditions in
// CONTRIBUTING.md: a second replica, a crash, a retry, a slow run and a busy inner lock.

// outcome is an expected result: the error of DoTx, and the HTTP status of serveWithdrawal.
type outcome struct {
	err    error
	status int
}

var (
	committed = outcome{nil, http.StatusNoContent}
	inDoubt   = outcome{fencedstore.ErrUnknownOutcome, http.StatusInternalServerError}
	busy      = outcome{fencedlock.ErrHeld, http.StatusTooManyRequests}
)

func notCommitted(err error) outcome { return outcome{err, http.StatusServiceUnavailable} }

// sample is a way to withdraw.
type sample struct {
	withDoTx   bool // otherwise with Do, around a transaction of its own
	inHandler  bool
	withLegacy bool
}

var samples = map[string]sample{
	"DoTx":                          {withDoTx: true},
	"DoTx with Legacy":              {withDoTx: true, withLegacy: true},
	"handler around DoTx":           {withDoTx: true, inHandler: true},
	"handler around Do":             {inHandler: true},
	"handler around Do with Legacy": {inHandler: true, withLegacy: true},
}

// teller runs one of the samples on account 42, which starts with a balance of 100.
type teller struct {
	*scene

	sample   sample
	postgres *testenv.Proxy
	legacy   *fencedlock.Legacy
}

func (s teller) restartWithTTL(ttl time.Duration) {
	must(s.t, s.locker.Close())
	s.locker = newLocker(s.t, s.rdb, &fencedlock.Options{
		Stores:    []fencedstore.Claimer{s.store},
		TTL:       ttl,
		MaxWait:   5 * time.Second,
		MaxOutage: 5 * time.Second,
		Legacy:    s.legacy,
	})
}

func forEachSample(t *testing.T, test func(context.Context, teller)) {
	t.Helper()
	for sampleName, sample := range samples {
		t.Run(sampleName, func(t *testing.T) {
			t.Parallel()
			address, err := url.Parse(wrappertest.Database(t))
			must(t, err)
			proxy, err := testenv.NewProxy(address.Host)
			must(t, err)
			t.Cleanup(func() { _ = proxy.Close() })
			address.Host = proxy.Addr()

			ctx, s := newSceneOn(t, address.String())
			_, err = s.db.ExecContext(ctx, "UPDATE account SET id = 42")
			must(t, err)
			teller := teller{scene: s, sample: sample, postgres: proxy}
			if sample.withLegacy {
				teller.legacy = &fencedlock.Legacy{Servers: []redis.UniversalClient{s.rdb}}
				teller.restartWithTTL(8 * time.Second)
			}
			test(ctx, teller)
		})
	}
}

// withdraw calls the sample, and makes it run work in its transaction.
func (s teller) withdraw(ctx context.Context, want outcome, work txWork) {
	s.t.Helper()
	ctx = withWork(ctx, work)
	withdraw := s.Withdraw
	if s.sample.withDoTx {
		withdraw = s.withdrawWithDoTx
	}
	if s.sample.inHandler {
		if got := post(ctx, "42", patience, withdraw); got != want.status {
			s.t.Errorf("got %d, want %d", got, want.status)
		}
		return
	}
	err := withdraw(ctx, 42, 30)
	s.want("DoTx", err, want.err)
	if want != inDoubt && errors.Is(err, fencedstore.ErrUnknownOutcome) {
		s.t.Errorf("got %v, want a certain outcome", err)
	}
}

// wantOneDebitAfterRetry checks that nothing is stored, and that a retry debits once.
func (s teller) wantOneDebitAfterRetry(ctx context.Context) {
	s.t.Helper()
	s.wantBalance(ctx, 100)
	// Wait until the first attempt has released the lock, or the retry could time out.
	must(s.t, s.locker.Do(ctx, "account/42", nil, noWork))
	s.withdraw(ctx, committed, debit30)
	s.wantBalance(ctx, 70)
}

func (s teller) expireLock() { s.server.Do(s.t, "DEL", "account/42", "fenced:{account/42}:lock") }

func debit30(ctx context.Context, tx querier) error { return readAndDebit(ctx, tx, 42, 30) }

func TestWithdrawalPassesARefusalOn(t *testing.T) {
	t.Parallel()
	forEachSample(t, func(ctx context.Context, s teller) {
		s.withdraw(ctx, outcome{errInsufficient, http.StatusUnprocessableEntity}, func(ctx context.Context, tx querier) error {
			return readAndDebit(ctx, tx, 42, 101)
		})
		s.wantBalance(ctx, 100)
	})
}

func TestWithdrawalBesideASecondReplica(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	forEachSample(t, func(ctx context.Context, s teller) {
		must(s.t, s.newReplica().Do(ctx, "account/42", nil, func(locked context.Context, _ fencedstore.Fence) error {
			s.withdraw(ctx, busy, debit30)
			return debit30(locked, s.db)
		}))
		s.withdraw(ctx, committed, debit30)
		s.wantBalance(ctx, 40)
	})
}

func TestWithdrawalWhileRedisIsDown(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	forEachSample(t, func(ctx context.Context, s teller) {
		s.server.Proxy.Refuse()
		s.withdraw(ctx, notCommitted(fencedlock.ErrUnavailable), debit30)
		s.wantBalance(ctx, 100)
	})
}

func TestWithdrawalThatCrashesBeforeItsCommit(t *testing.T) {
	t.Parallel()
	forEachSample(t, func(ctx context.Context, s teller) {
		var crashing sync.WaitGroup
		crashing.Go(func() {
			s.withdraw(ctx, committed, func(ctx context.Context, tx querier) error {
				s.want("the debit", debit30(ctx, tx), nil)
				runtime.Goexit()
				return nil
			})
		})
		crashing.Wait()
		s.wantOneDebitAfterRetry(ctx)
	})
}

func TestWithdrawalInvitesNoRetryAfterItsCommit(t *testing.T) {
	t.Parallel()
	forEachSample(t, func(ctx context.Context, s teller) {
		s.restartWithTTL(time.Hour) // so that no renewal detects the lost lock
		s.withdraw(ctx, committed, func(ctx context.Context, tx querier) error {
			defer s.expireLock() // the release will find the lock lost
			return debit30(ctx, tx)
		})
		s.withdraw(ctx, inDoubt, func(ctx context.Context, tx querier) error {
			s.postgres.LoseReply("commit")
			return debit30(ctx, tx)
		})
		s.wantBalance(ctx, 40)
	})
}

func TestWithdrawalThatFindsAnInnerLockBusy(t *testing.T) {
	t.Parallel()
	forEachSample(t, func(ctx context.Context, s teller) {
		_, err := s.locker.Acquire(ctx, "inner", nil)
		must(s.t, err)
		s.withdraw(ctx, busy, func(ctx context.Context, tx querier) error {
			must(s.t, debit30(ctx, tx))
			return s.locker.TryDo(ctx, "inner", nil, noWork)
		})
		s.wantOneDebitAfterRetry(ctx)
	})
}

func TestWithdrawalThatOutlastsItsClientAndReturnsNil(t *testing.T) {
	t.Parallel()
	forEachSample(t, func(ctx context.Context, s teller) {
		request, disconnect := context.WithCancel(ctx)
		defer disconnect()
		s.withdraw(request, notCommitted(context.Canceled), func(ctx context.Context, tx querier) error {
			must(s.t, debit30(ctx, tx))
			disconnect()
			<-ctx.Done()
			return nil
		})
		s.wantOneDebitAfterRetry(ctx)
	})
}

func TestWithdrawalThatOutlastsItsLeaseAndIgnoresItsErrors(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for lostAt := range 3 {
		t.Run(fmt.Sprint("before step ", lostAt), func(t *testing.T) {
			t.Parallel()
			forEachSample(t, func(ctx context.Context, s teller) {
				s.withdraw(ctx, notCommitted(fencedlock.ErrLost), func(ctx context.Context, tx querier) error {
					const debit15 = "UPDATE account SET balance = balance - 15"
					steps := []func(){
						func() { _, _ = tx.ExecContext(ctx, debit15) },
						func() { _, _ = tx.ExecContext(ctx, debit15) },
						func() { commitCarelessly(tx) },
					}
					for i, step := range steps {
						if i == lostAt {
							s.expireLock()
							<-ctx.Done()
						}
						step()
					}
					return nil
				})
				s.wantOneDebitAfterRetry(ctx)
			})
		})
	}
}

// commitCarelessly commits and ignores the error, like code that managed its own transaction before
// it was ported to DoTx.
func commitCarelessly(q querier) {
	if tx, ok := q.(*sql.Tx); ok {
		_ = tx.Commit()
	}
}

func TestWithdrawalThatIsEvictedAndIgnoresTheErrorOfCommit(t *testing.T) {
	t.Parallel()
	forEachSample(t, func(ctx context.Context, s teller) {
		s.restartWithTTL(time.Hour) // so that no renewal detects the lost lock
		s.withdraw(ctx, inDoubt, func(locked context.Context, tx querier) error {
			must(s.t, debit30(locked, tx))
			s.expireLock()
			must(s.t, s.newReplica().Do(ctx, "account/42", nil, noWork))
			commitCarelessly(tx)
			return nil
		})
		s.wantOneDebitAfterRetry(ctx)
	})
}

func TestWithdrawalThatIgnoresAFailedStatement(t *testing.T) {
	t.Parallel()
	forEachSample(t, func(ctx context.Context, s teller) {
		s.withdraw(ctx, notCommitted(pgx.ErrTxCommitRollback), func(ctx context.Context, tx querier) error {
			must(s.t, debit30(ctx, tx))
			_, _ = tx.ExecContext(ctx, "SELECT 1 / 0")
			return nil
		})
		s.wantOneDebitAfterRetry(ctx)
	})
}
