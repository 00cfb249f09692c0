package drivers_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/wrappertest"
)

const (
	bankAccounts = 3 // so any two transfers share an account
	bankTotal    = 3_000_000
	tellerTTL    = 300 * time.Millisecond
)

var tellerRole = testenv.Role[tellerConfig]{Name: "teller", Run: runTeller}

type tellerConfig struct {
	Client, Postgres, Redis string
	Wrapped                 bool
	Seed                    uint64
}

type bankRepo struct {
	load func(ctx context.Context, a *Account) error
	save func(ctx context.Context, from, to Account) error
}

func handleRepo(h wrappertest.Handle) bankRepo {
	return bankRepo{
		load: func(ctx context.Context, a *Account) error {
			return h.Scan(ctx, fmt.Sprint("SELECT balance FROM account WHERE id = ", a.ID), &a.Balance)
		},
		save: func(ctx context.Context, from, to Account) error {
			const set = "UPDATE account SET balance = $2 WHERE id = $1"
			return h.InTx(ctx, func(tx wrappertest.Handle) error {
				return errors.Join(tx.Exec(ctx, set, from.ID, from.Balance), tx.Exec(ctx, set, to.ID, to.Balance))
			})
		},
	}
}

func openBank(t *testing.T, c tellerConfig) (bankRepo, fencedstore.Claimer) {
	t.Helper()
	w := wrappertest.Open(t, map[string]wrappertest.Driver{"pgx": wrappertest.Repo, "database/sql": libpq, "GORM": wrappertest.Pgx}[c.Client], c.Postgres, false)
	if !c.Wrapped {
		w = w.Bare()
	}
	if c.Client != "GORM" {
		return handleRepo(w.Handle), w.Store
	}
	g := openGORM(t, w.DB, false)
	return bankRepo{
		load: func(ctx context.Context, a *Account) error { return g.WithContext(ctx).First(a).Error },
		save: func(ctx context.Context, from, to Account) error {
			return g.WithContext(ctx).Save([]Account{from, to}).Error
		},
	}, w.Store
}

// runTeller makes one random transfer for each message. Between reading and
// writing it reports "read" and waits for another message.
func runTeller(t *testing.T, c tellerConfig, parent *testenv.Parent) {
	t.Helper()
	repo, store := openBank(t, c)
	locker, err := fencedlock.New(redis.NewClient(&redis.Options{Addr: c.Redis}), &fencedlock.Options{TTL: tellerTTL, Stores: []fencedstore.Claimer{store}})
	check(t, err)
	random := rand.New(rand.NewPCG(c.Seed, 0))
	for parent.Receive(new(string)) {
		ids, amount := random.Perm(bankAccounts), 1+random.Int64N(1000)
		from, to := Account{ID: int64(1 + ids[0])}, Account{ID: int64(1 + ids[1])}
		result := "failed"
		_ = locker.DoMany(t.Context(), []string{fmt.Sprint(from.ID), fmt.Sprint(to.ID)}, nil, func(ctx context.Context, _ []fencedstore.Fence) error {
			ctx = context.WithoutCancel(ctx) // only the database may stop the write
			if err := errors.Join(repo.load(ctx, &from), repo.load(ctx, &to)); err != nil {
				return err
			}
			parent.Send("read")
			parent.Wait()
			from.Balance, to.Balance = from.Balance-amount, to.Balance+amount
			switch err := repo.save(ctx, from, to); {
			case err == nil:
				result = "saved"
			case errors.Is(err, fencedstore.ErrStale):
				result = "stale"
			}
			return nil
		})
		parent.Send(result)
	}
}

type teller struct{ *testenv.Child }

// step resumes the teller process, and returns its next report, or "" if there is none.
func (p teller) step() (report string) {
	_ = p.TrySend("go on")
	_ = p.TryReceive(&report)
	return report
}

// until calls step until the teller reports want. It retries because a busy machine can make a
// teller lose its lock.
func (p teller) until(t *testing.T, want string) {
	t.Helper()
	for range 50 {
		if p.step() == want {
			return
		}
	}
	t.Errorf("the teller never reported %q", want)
}

// pausedTransfers pauses each teller between its read and its write, while the others take over its
// locks. It counts refused writes, and rounds that end with a wrong total.
func pausedTransfers(t *testing.T, c tellerConfig, rounds int) (refused, wrong int) {
	t.Helper()
	c.Postgres, c.Redis = database(t), testenv.NewRedis(t).Addr()
	audit := wrappertest.Open(t, wrappertest.Repo, c.Postgres, false).Bare()
	check(t, audit.Exec(t.Context(), fmt.Sprintf("DELETE FROM account; INSERT INTO account SELECT generate_series(1, %d), %d", bankAccounts, bankTotal/bankAccounts)))
	tellers := make([]teller, 3)
	for i := range tellers {
		c.Seed++
		tellers[i] = teller{tellerRole.Start(t, c)}
	}
	for round := range rounds {
		paused := tellers[round%len(tellers)]
		paused.until(t, "read")
		paused.Pause(t)
		var others sync.WaitGroup
		for _, p := range tellers {
			if p != paused {
				others.Go(func() { p.until(t, "saved"); p.until(t, "saved") })
			}
		}
		others.Wait()
		paused.Resume(t)
		if paused.step() == "stale" {
			refused++
		}
		var total int64
		check(t, audit.Scan(t.Context(), "SELECT sum(balance)::bigint FROM account", &total))
		if total != bankTotal {
			wrong++
		}
	}
	return refused, wrong
}

// Not parallel: other tests would starve the short leases.
func TestPausedTransfersKeepTheTotal(t *testing.T) {
	const rounds = 6
	for _, client := range []string{"pgx", "database/sql", "GORM"} {
		t.Run(client, func(t *testing.T) {
			if refused, wrong := pausedTransfers(t, tellerConfig{Client: client, Wrapped: true}, rounds); refused != rounds || wrong != 0 {
				t.Errorf("%d of %d stale transfers were refused, and %d totals are wrong", refused, rounds, wrong)
			}
			if _, wrong := pausedTransfers(t, tellerConfig{Client: client}, rounds); wrong == 0 {
				t.Error("the total is right without the wrapper too: the test shows nothing")
			}
		})
	}
}
