package rollout_test

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"regexp"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/bsm/redislock"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

const payoutExpiry = 3 * time.Second

var rent = payout{key: "rent", account: "7", amount: 30}

type (
	payFunc       = func(context.Context, payout) error
	payoutService func(s *scene, ctx context.Context, p payout, pay payFunc) error
)

// printedSQL returns the block of docs/moving.md that begins with start.
func printedSQL(t *testing.T, start string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/moving.md")
	must(t, err)
	return string(regexp.MustCompile(start + "[^`]*").Find(page))
}

func newPayoutScene(t *testing.T) (context.Context, *scene) {
	t.Helper()
	ctx, s := newScene(t)
	_, err := s.db.ExecContext(ctx, printedSQL(t, "CREATE TABLE payout"))
	must(t, err)
	return ctx, s
}

// payThenRecord pays first and records the payment afterwards, which docs/moving.md warns against.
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

func (s *scene) payThenRecordOnRedislock(ctx context.Context, p payout, pay payFunc) error {
	lock, err := redislock.Obtain(ctx, s.rdb, "account/"+p.account, payoutExpiry, nil)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Release(ctx) }()
	return s.payThenRecord(ctx, p, pay)
}

func (s *scene) payThenRecordOnFenced(ctx context.Context, p payout, pay payFunc) error {
	return s.locker.Do(ctx, "account/"+p.account, nil, func(ctx context.Context, _ fencedstore.Fence) error {
		return s.payThenRecord(ctx, p, pay)
	})
}

// provider is a fake payment API. It calls fault after making the first payment, before it replies.
type provider struct {
	hasKeys  bool
	fault    func()
	payments map[string]int
}

func (api *provider) pay(ctx context.Context, p payout) error {
	isRepeat := api.payments[p.key] > 0
	if !isRepeat || !api.hasKeys {
		api.payments[p.key]++
	}
	if !isRepeat {
		api.fault()
	}
	return ctx.Err()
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
	store, err := fencedpg.NewSQL(s.db, nil)
	must(s.t, err)
	return newLocker(s.t, s.rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}, MaxHold: maxHold})
}

// takeOver locks the account from another replica. Call it after Redis has lost the first lock.
func (s *scene) takeOver(ctx context.Context) {
	replica := s.newReplica(0)
	must(s.t, replica.Do(ctx, "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		return readAndDebit(ctx, s.db, "7", 0)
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
		"the habit on redislock": {service: (*scene).payThenRecordOnRedislock, payments: 1},
		"the habit on fenced":    {service: (*scene).payThenRecordOnFenced, firstErr: fencedlock.ErrLost, payments: 2},
		"PayOut":                 {service: (*scene).PayOut, hasKeys: true, firstErr: fencedlock.ErrLost, payments: 1},
		"PayOutAtMostOnce":       {service: (*scene).PayOutAtMostOnce, firstErr: fencedlock.ErrLost, payments: 1},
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
		"the habit on redislock": {service: (*scene).payThenRecordOnRedislock, payments: 2},
		"PayOut":                 {service: (*scene).PayOut, hasKeys: true, payments: 1},
		"PayOutAtMostOnce":       {service: (*scene).PayOutAtMostOnce, retryErr: errInDoubt, payments: 1},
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
	s.want("another amount", s.PayOut(ctx, payout{rent.key, "7", 5}, api.pay), sql.ErrNoRows)

	err := s.PayOut(ctx, payout{"car", "7", 71}, api.pay)
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || refusal.Code != "23514" || api.payments["car"] > 0 {
		t.Errorf("got %v and %d payments, want a check violation and none", err, api.payments["car"])
	}
	s.wantPaid(ctx, api, 1)
}

func TestRefundedPayoutIsDebitedAgainByARetry(t *testing.T) {
	t.Parallel()
	ctx, s := newPayoutScene(t)
	refund := func(ctx context.Context, _ fencedstore.Fence) error {
		_, err := s.db.ExecContext(ctx, printedSQL(t, "WITH declined"), rent.key)
		return err
	}
	declined := errors.New("declined")
	s.want("the first attempt", s.PayOut(ctx, rent, func(context.Context, payout) error { return declined }), declined)
	for range 2 {
		must(t, s.locker.Do(ctx, "account/7", nil, refund))
	}
	if got := s.balance(ctx); got != 100 {
		t.Errorf("got the balance %d after the refund, want 100", got)
	}
	api := &provider{fault: func() {}, payments: map[string]int{}}
	must(t, s.PayOut(ctx, rent, api.pay))
	must(t, s.locker.Do(ctx, "account/7", nil, refund))
	s.wantPaid(ctx, api, 1)
}
