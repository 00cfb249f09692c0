package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

const payoutExpiry = 3 * time.Second

var rent = payout{key: "rent", account: 7, amount: 30}

type payoutService func(s *scene, ctx context.Context, p payout, pay payFunc) error

// scene has a wallet and its servers. Account 7 has a balance of 100.
type scene struct {
	wallet

	t      *testing.T
	server *testenv.Redis
	rdb    *redis.Client
}

func newPayoutScene(t *testing.T) (context.Context, *scene) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	s := &scene{t: t, server: testenv.NewRedis(t)}
	s.rdb = redis.NewClient(&redis.Options{Addr: s.server.Addr()})
	t.Cleanup(func() { _ = s.rdb.Close() })

	server := testenv.SharedPostgres(t)
	db, err := postgres.OpenSQL("pgx", server.DirectURL(testdb.New(t, server)), nil)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	_, err = db.ExecContext(ctx, tables+"INSERT INTO account VALUES (7, 100)")
	must(t, err)
	s.db = db
	s.locker = s.newReplica(0)
	return ctx, s
}

func (s *scene) want(what string, got, want error) {
	s.t.Helper()
	if !errors.Is(got, want) {
		s.t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func (s *scene) balance(ctx context.Context) (balance int64) {
	s.t.Helper()
	must(s.t, s.db.QueryRowContext(ctx, "SELECT balance FROM account").Scan(&balance))
	return balance
}

func (s *scene) wantBalance(ctx context.Context, want int64) {
	s.t.Helper()
	if got := s.balance(ctx); got != want {
		s.t.Errorf("got the balance %d, want %d", got, want)
	}
}

// payThenRecord pays first and records the payment afterwards, which the README warns against.
func (s *scene) payThenRecord(ctx context.Context, p payout, pay payFunc) error {
	var isPaid bool
	err := s.db.QueryRowContext(ctx, "SELECT EXISTS (SELECT FROM payout WHERE key = $1)", p.key).Scan(&isPaid)
	if err != nil || isPaid {
		return err
	}
	if err := pay(ctx, p); err != nil {
		return err
	}
	_, _, err = s.reserve(ctx, p)
	return err
}

func (s *scene) payThenRecordOnSetNX(ctx context.Context, p payout, pay payFunc) error {
	key := fmt.Sprint("account/", p.account)
	ok, err := s.rdb.SetNX(ctx, key, "1", payoutExpiry).Result()
	if err != nil {
		return err
	}
	if !ok {
		return errors.New("the old lock is held")
	}
	defer s.rdb.Del(ctx, key)
	return s.payThenRecord(ctx, p, pay)
}

func (s *scene) payThenRecordOnFenced(ctx context.Context, p payout, pay payFunc) error {
	return s.locker.Do(ctx, fmt.Sprint("account/", p.account), nil, func(ctx context.Context, _ fencedstore.Fence) error {
		return s.payThenRecord(ctx, p, pay)
	})
}

func (s *scene) wantPaid(ctx context.Context, api *provider, payments int) {
	s.t.Helper()
	balance := s.balance(ctx)
	if api.payments[rent.key] != payments || balance != 70 {
		s.t.Errorf("got %d payments and the balance %d, want %d and 70", api.payments[rent.key], balance, payments)
	}
}

// newReplica returns another Locker on the scene's servers. A maxHold of 0 sets no limit.
func (s *scene) newReplica(maxHold time.Duration) *fencedlock.Locker {
	store, err := postgres.NewSQL(s.db, nil)
	must(s.t, err)
	locker, err := fencedlock.New(s.rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}, MaxHold: maxHold})
	must(s.t, err)
	s.t.Cleanup(func() { _ = locker.Close() })
	return locker
}

// takeOver locks the account from another replica. Call it after Redis has lost the first lock.
func (s *scene) takeOver(ctx context.Context) {
	replica := s.newReplica(0)
	must(s.t, replica.Do(ctx, "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		_, err := s.db.ExecContext(ctx, "UPDATE account SET balance = balance")
		return err
	}))
}

// lockLosses are ways to lose the lock during a payment. Each prepares the scene, and returns a
// function that causes the loss.
var lockLosses = map[string]func(ctx context.Context, s *scene) (fault func()){
	"a slow API": func(_ context.Context, s *scene) func() {
		testenv.SkipIfShort(s.t)
		must(s.t, s.locker.Close())
		s.locker = s.newReplica(payoutExpiry)
		return func() { <-time.After(payoutExpiry + time.Second) }
	},
	"a lease that ends unnoticed, as in a pause": func(ctx context.Context, s *scene) func() {
		return func() {
			s.server.Do(s.t, "DEL", "account/7", "fenced:{account/7}:lock")
			s.takeOver(ctx)
		}
	},
	"a restart of Redis": func(ctx context.Context, s *scene) func() {
		return func() {
			s.server.Kill(s.t)
			s.server.Start(s.t)
			s.takeOver(ctx)
		}
	},
}

func TestPaymentThatLosesItsLock(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		service  payoutService
		hasKeys  bool
		firstErr error
		payments int
	}{
		"the habit on SET NX": {service: (*scene).payThenRecordOnSetNX, payments: 1},
		"the habit on fenced": {service: (*scene).payThenRecordOnFenced, firstErr: fencedlock.ErrLost, payments: 2},
		"PayOut":              {service: (*scene).PayOut, hasKeys: true, firstErr: fencedlock.ErrLost, payments: 1},
		"PayOutAtMostOnce":    {service: (*scene).PayOutAtMostOnce, firstErr: fencedlock.ErrLost, payments: 1},
	} {
		for loss, prepare := range lockLosses {
			t.Run(name+"/"+loss, func(t *testing.T) {
				t.Parallel()
				ctx, s := newPayoutScene(t)
				api := &provider{hasKeys: c.hasKeys, fault: prepare(ctx, s), payments: map[string]int{}}
				s.want("the first attempt", c.service(s, ctx, rent, api.pay), c.firstErr)
				s.want("the retry", c.service(s, ctx, rent, api.pay), nil)
				api.hasKeys = false // the provider's idempotency keys expire
				s.want("a late retry", c.service(s, ctx, rent, api.pay), nil)
				s.wantPaid(ctx, api, c.payments)
			})
		}
	}
}

func TestPaymentThatCrashesBeforeItsRecord(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		service  payoutService
		hasKeys  bool
		retryErr error
		payments int
	}{
		"the habit on SET NX": {service: (*scene).payThenRecordOnSetNX, payments: 2},
		"PayOut":              {service: (*scene).PayOut, hasKeys: true, payments: 1},
		"PayOutAtMostOnce":    {service: (*scene).PayOutAtMostOnce, retryErr: errInDoubt, payments: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, s := newPayoutScene(t)
			api := &provider{hasKeys: c.hasKeys, fault: runtime.Goexit, payments: map[string]int{}}
			var crashing sync.WaitGroup
			crashing.Go(func() { t.Errorf("got %v, want a crash", c.service(s, ctx, rent, api.pay)) })
			crashing.Wait()
			s.want("the retry", c.service(s, ctx, rent, api.pay), c.retryErr)
			s.wantPaid(ctx, api, c.payments)
		})
	}
}

func TestPayoutRefusesAReusedKeyAndAnOverdraft(t *testing.T) {
	t.Parallel()
	ctx, s := newPayoutScene(t)
	api := &provider{fault: func() {}, payments: map[string]int{}}
	must(t, s.PayOut(ctx, rent, api.pay))
	s.want("another amount", s.PayOut(ctx, payout{rent.key, 7, 5}, api.pay), sql.ErrNoRows)

	err := s.PayOut(ctx, payout{"car", 7, 71}, api.pay)
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || refusal.Code != "23514" || api.payments["car"] > 0 {
		t.Errorf("got %v and %d payments, want a check violation and none", err, api.payments["car"])
	}
	s.wantPaid(ctx, api, 1)
}

func TestRefundedPayoutIsDebitedAgainByARetry(t *testing.T) {
	t.Parallel()
	ctx, s := newPayoutScene(t)
	declined := errors.New("declined")
	s.want("the first attempt", s.PayOut(ctx, rent, func(context.Context, payout) error { return declined }), declined)
	for range 2 {
		must(t, s.Refund(ctx, rent))
	}
	s.wantBalance(ctx, 100)
	api := &provider{fault: func() {}, payments: map[string]int{}}
	must(t, s.PayOut(ctx, rent, api.pay))
	must(t, s.Refund(ctx, rent))
	s.wantPaid(ctx, api, 1)
}
