package drivers_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/wrappertest"
)

func newLocker(w wrappertest.Client, redis *locktest.Server) *fencedlock.Locker {
	return redis.Locker(w.T, &fencedlock.Options{Stores: []fencedstore.Claimer{w.Store}})
}

// nest locks acct/7 with the options outer, then locks acct/8, and runs fn under both.
func nest(ctx context.Context, l *fencedlock.Locker, outer *fencedlock.AcquireOptions, fn func(ctx context.Context, outer fencedstore.Fence) error) error {
	return l.Do(ctx, "acct/7", outer, func(ctx context.Context, f fencedstore.Fence) error {
		return l.Do(ctx, "acct/8", nil, func(ctx context.Context, _ fencedstore.Fence) error { return fn(ctx, f) })
	})
}

// decorated hides a store's concrete type, as a metrics wrapper would.
type decorated struct{ fencedstore.Claimer }

func TestLostOuterLockRefusesTheInnerWrite(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrappertest.Client) {
		redis := locktest.Start(w.T)
		first, second := newLocker(w, redis), newLocker(w, redis)
		for i, store := range []fencedstore.Claimer{w.Store, decorated{w.Store}} {
			opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{store}}
			err := nest(t.Context(), first, opts, func(ctx context.Context, outer fencedstore.Fence) error {
				var balance int64
				check(w.T, w.Scan(ctx, wrappertest.ReadBalance, &balance))
				check(w.T, second.ForceRelease(ctx, outer.Resource, outer.ID))
				check(w.T, second.Do(t.Context(), "acct/7", nil, func(ctx context.Context, _ fencedstore.Fence) error { return w.Exec(ctx, wrappertest.PayOne) }))
				err := w.Exec(ctx, "UPDATE account SET balance = $1", balance+100)
				if stale, ok := errors.AsType[*fencedstore.StaleError](err); !ok || stale.Fence != outer || stale.Newest <= outer.ID {
					w.T.Errorf("%T: got %v, want the outer fence stale", store, err)
				}
				return w.InTx(ctx, func(tx wrappertest.Handle) error { return tx.Exec(ctx, wrappertest.PayOne) })
			})
			w.Want("transaction", err, fencedstore.ErrStale)
			w.WantBalance(int64(99 - i))
		}
	})
}

func TestAllLocksOfAContextOpenAProtectedTable(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrappertest.Client) {
		// Use a real Redis: under -race, locktest's fake is too slow to renew this many locks.
		rdb := goredis.NewClient(&goredis.Options{Addr: testenv.NewRedis(w.T).Addr()})
		l, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{w.Store}})
		check(w.T, err)
		defer func() { _, _ = l.Close(), rdb.Close() }()
		check(w.T, w.Exec(t.Context(), "INSERT INTO account VALUES (8, 100); SELECT fencedstore.protect_by('account', 'id', 'acct/')"))
		both := func(ctx context.Context, _ fencedstore.Fence) error {
			return w.Exec(ctx, "UPDATE account SET balance = balance - 1")
		}
		w.Want("one lock", l.Do(t.Context(), "acct/7", nil, both), fencedstore.ErrNoFence)
		w.Want("nested", nest(t.Context(), l, nil, both), nil)
		w.Want("decorated", nest(t.Context(), l, &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{decorated{w.Store}}}, both), nil)
		names := []string{"acct/7", "acct/8", `a "name", {with} \ and ' $1`}
		for w.Driver == wrappertest.Pgx && len(names) < fencedlock.MaxResources {
			names = append(names, fmt.Sprint(len(names)))
		}
		w.Want("DoMany", l.DoMany(t.Context(), names, nil, func(ctx context.Context, fences []fencedstore.Fence) error { return both(ctx, fences[0]) }), nil)
		w.WantBalance(97)
	})
}

func TestOuterFenceThatWasNeverClaimedDoesNotApply(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrappertest.Client) {
		l := newLocker(w, locktest.Start(w.T))
		pay := func(ctx context.Context, _ fencedstore.Fence) error { return w.Exec(ctx, wrappertest.PayOne) }
		check(w.T, l.Elect(t.Context(), "leader", &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{}}, func(ctx context.Context, f fencedstore.Fence) error {
			w.Want("as the innermost", pay(ctx, f), fencedstore.ErrNotClaimed)
			w.Want("without a mark", l.Do(ctx, "acct/7", nil, pay), nil)
			w.Want("around an unclaimed one", l.Do(ctx, "other", &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{}}, pay), fencedstore.ErrNotClaimed)
			check(w.T, w.Exec(t.Context(), "SELECT fencedstore.raise()"))
			w.Want("below the floor", l.Do(ctx, "acct/7", nil, pay), nil)
			return nil
		}))
		w.WantBalance(98)
	})
}

func TestOuterClaimThatTheDatabaseLostIsRefused(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrappertest.Client) {
		err := nest(t.Context(), newLocker(w, locktest.Start(w.T)), nil, func(ctx context.Context, _ fencedstore.Fence) error {
			check(w.T, w.Exec(fencedstore.WithoutFences(ctx), "DELETE FROM fencedstore.fence WHERE resource = 'acct/7'"))
			return w.Exec(ctx, wrappertest.PayOne)
		})
		w.Want("write", err, fencedstore.ErrNotClaimed)
	})
}

func TestWorkUnderItsOwnLockOutlivesAReleasedOne(t *testing.T) {
	t.Parallel()
	w := wrappertest.Open(t, wrappertest.Repo, database(t), false)
	l := newLocker(w, locktest.Start(t))
	detached := make(chan context.Context, 2)
	for range 2 { // the second acquire makes the first context's fence stale
		check(t, l.Do(t.Context(), "request", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			detached <- context.WithoutCancel(ctx)
			return nil
		}))
	}
	w.Want("write", l.Do(<-detached, "acct/7", nil, func(ctx context.Context, _ fencedstore.Fence) error { return w.Exec(ctx, wrappertest.PayOne) }), nil)
}
