package main

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"testing"

	"github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	fencedmysql "github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/mysql/migrate"
)

// mysqlScene has two wallet replicas on MySQL, where account 7 has a balance of 100. It embeds
// scene only for its assertions.
type mysqlScene struct {
	*scene

	redis         *locktest.Server
	first, second mysqlWallet
	api           *provider
}

func newMySQLScene(t *testing.T) mysqlScene {
	t.Helper()
	db, err := fencedmysql.OpenSQL("mysql", testenv.MySQLDatabase(t), nil)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	_, err = migrate.Up(t.Context(), db)
	must(t, err)
	accounts := []string{"CREATE TABLE account (id bigint PRIMARY KEY, balance bigint)", "INSERT INTO account VALUES (7, 100)"}
	for _, statement := range append(accounts, mysqlPayoutSchema...) {
		_, err := db.ExecContext(t.Context(), statement)
		must(t, err)
	}
	store, err := fencedmysql.NewSQL(db, nil)
	must(t, err)
	server := locktest.Start(t)
	opts := &fencedlock.Options{Stores: []fencedstore.Claimer{store}}
	return mysqlScene{
		scene:  &scene{t: t, db: db},
		redis:  server,
		first:  mysqlWallet{server.Locker(t, opts), db},
		second: mysqlWallet{server.Locker(t, opts), db},
		api:    &provider{hasKeys: true, fault: func() {}, payments: map[string]int{}},
	}
}

func TestMySQLPaymentThatASecondReplicaOvertakes(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s := newMySQLScene(t)
	s.api.fault = func() {
		s.redis.Expire("account/7")
		must(t, s.second.PayOut(ctx, rent, s.api.pay))
	}
	s.want("the slow attempt", s.first.PayOut(ctx, rent, s.api.pay), fencedlock.ErrLost)
	s.api.hasKeys = false // the provider's idempotency keys expire
	must(t, s.first.PayOut(ctx, rent, s.api.pay))
	s.wantPaid(ctx, s.api, 1)
}

func TestMySQLPaymentThatCrashesBeforeItsRecord(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s := newMySQLScene(t)
	s.api.fault = runtime.Goexit
	var crashing sync.WaitGroup
	crashing.Go(func() { t.Errorf("got %v, want a crash", s.first.PayOut(ctx, rent, s.api.pay)) })
	crashing.Wait()
	must(t, s.second.PayOut(ctx, rent, s.api.pay))
	s.wantPaid(ctx, s.api, 1)
}

func TestMySQLPaymentIsRefundedOnceAfterABusyInnerLock(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s := newMySQLScene(t)
	s.redis.Steal(t, "inner")
	err := s.first.PayOut(ctx, rent, func(ctx context.Context, _ payout) error {
		return s.first.locker.TryDo(ctx, "inner", nil, func(context.Context, fencedstore.Fence) error { return nil })
	})
	s.want("the first attempt", err, fencedlock.ErrHeld)
	for range 2 {
		must(t, s.first.Refund(ctx, rent))
	}
	s.wantBalance(ctx, 100)
	must(t, s.first.PayOut(ctx, rent, s.api.pay))
	must(t, s.first.Refund(ctx, rent))
	s.wantPaid(ctx, s.api, 1)
}

func TestMySQLPaymentIsReservedOnceForEachKey(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s := newMySQLScene(t)
	for _, want := range []bool{true, false} {
		isNew, isPaid, err := s.first.reserve(ctx, rent)
		if isNew != want || isPaid || err != nil {
			t.Errorf("got %v, %v, %v, want %v, false and no error", isNew, isPaid, err, want)
		}
	}
	s.want("another amount", s.first.PayOut(ctx, payout{rent.key, 7, 5}, s.api.pay), &mysql.MySQLError{Number: 1062})
	s.want("an unknown account", s.first.PayOut(ctx, payout{"car", 8, 5}, s.api.pay), &mysql.MySQLError{Number: 1452})

	err := s.first.PayOut(ctx, payout{"car", 7, 71}, s.api.pay)
	onMariaDB := errors.Is(err, &mysql.MySQLError{Number: 4025})
	onMySQL := errors.Is(err, &mysql.MySQLError{Number: 3819})
	if !onMariaDB && !onMySQL {
		t.Errorf("an overdraft: got %v, want a check violation", err)
	}
	s.wantPaid(ctx, s.api, 0)
}
