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
)

func (w wrapped) locker(redis *locktest.Server) *fencedlock.Locker {
	return redis.Locker(w.t, &fencedlock.Options{Stores: []fencedstore.Claimer{w.store}})
}

// nest runs fn under acct/7, acquired with outer, and under acct/8 inside it.
func nest(ctx context.Context, l *fencedlock.Locker, outer *fencedlock.AcquireOptions, fn func(ctx context.Context, outer fencedstore.Fence) error) error {
	return l.Do(ctx, "acct/7", outer, func(ctx context.Context, f fencedstore.Fence) error {
		return l.Do(ctx, "acct/8", nil, func(ctx context.Context, _ fencedstore.Fence) error { return fn(ctx, f) })
	})
}

// decorated hides which store claims, as a wrapper for metrics would.
type decorated struct{ fencedstore.Claimer }

func TestLostOuterLockRefusesTheInnerWrite(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrapped) {
		redis := locktest.Start(w.t)
		first, second := w.locker(redis), w.locker(redis)
		for i, store := range []fencedstore.Claimer{w.store, decorated{w.store}} {
			opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{store}}
			err := nest(t.Context(), first, opts, func(ctx context.Context, outer fencedstore.Fence) error {
				var balance int64
				check(w.t, w.scan(ctx, readBalance, &balance))
				check(w.t, second.ForceRelease(ctx, outer.Resource, outer.ID))
				check(w.t, second.Do(t.Context(), "acct/7", nil, func(ctx context.Context, _ fencedstore.Fence) error { return w.exec(ctx, payOne) }))
				err := w.exec(ctx, "UPDATE account SET balance = $1", balance+100)
				if stale, ok := errors.AsType[*fencedstore.StaleError](err); !ok || stale.Fence != outer || stale.Newest <= outer.ID {
					w.t.Errorf("%T: got %v, want the outer fence stale", store, err)
				}
				return w.inTx(ctx, func(tx handle) error { return tx.exec(ctx, payOne) })
			})
			w.want("transaction", err, fencedstore.ErrStale)
			w.wantBalance(int64(99 - i))
		}
	})
}

func TestAllLocksOfAContextOpenAProtectedTable(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrapped) {
		// A real Redis: under the race detector, locktest is too slow to renew the largest set.
		rdb := goredis.NewClient(&goredis.Options{Addr: testenv.NewRedis(w.t).Addr()})
		l, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{w.store}})
		check(w.t, err)
		defer func() { _, _ = l.Close(), rdb.Close() }()
		check(w.t, w.exec(t.Context(), "INSERT INTO account VALUES (8, 100); SELECT fencedstore.protect_by('account', 'id', 'acct/')"))
		both := func(ctx context.Context, _ fencedstore.Fence) error {
			return w.exec(ctx, "UPDATE account SET balance = balance - 1")
		}
		w.want("one lock", l.Do(t.Context(), "acct/7", nil, both), fencedstore.ErrNoFence)
		w.want("nested", nest(t.Context(), l, nil, both), nil)
		w.want("decorated", nest(t.Context(), l, &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{decorated{w.store}}}, both), nil)
		names := []string{"acct/7", "acct/8", `a "name", {with} \ and ' $1`}
		for w.client == "pgx" && len(names) < fencedlock.MaxResources {
			names = append(names, fmt.Sprint(len(names)))
		}
		w.want("DoMany", l.DoMany(t.Context(), names, nil, func(ctx context.Context, fences []fencedstore.Fence) error { return both(ctx, fences[0]) }), nil)
		w.wantBalance(97)
	})
}

func TestOuterFenceThatWasNeverClaimedDoesNotApply(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrapped) {
		l := w.locker(locktest.Start(w.t))
		pay := func(ctx context.Context, _ fencedstore.Fence) error { return w.exec(ctx, payOne) }
		check(w.t, l.Elect(t.Context(), "leader", &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{}}, func(ctx context.Context, f fencedstore.Fence) error {
			w.want("as the innermost", pay(ctx, f), fencedstore.ErrNotClaimed)
			w.want("without a mark", l.Do(ctx, "acct/7", nil, pay), nil)
			w.want("around an unclaimed one", l.Do(ctx, "other", &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{}}, pay), fencedstore.ErrNotClaimed)
			check(w.t, w.exec(t.Context(), "SELECT fencedstore.raise()"))
			w.want("below the floor", l.Do(ctx, "acct/7", nil, pay), nil)
			return nil
		}))
		w.wantBalance(98)
	})
}

func TestOuterClaimThatTheDatabaseLostIsRefused(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrapped) {
		err := nest(t.Context(), w.locker(locktest.Start(w.t)), nil, func(ctx context.Context, _ fencedstore.Fence) error {
			check(w.t, w.exec(t.Context(), "DELETE FROM fencedstore.fence WHERE resource = 'acct/7'"))
			return w.exec(ctx, payOne)
		})
		w.want("write", err, fencedstore.ErrNotClaimed)
	})
}

func TestWorkUnderItsOwnLockOutlivesAReleasedOne(t *testing.T) {
	t.Parallel()
	w := wrap(t, "Repo", database(t), false)
	l := w.locker(locktest.Start(t))
	detached := make(chan context.Context, 2)
	for range 2 { // the second tenure makes the first stale
		check(t, l.Do(t.Context(), "request", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			detached <- context.WithoutCancel(ctx)
			return nil
		}))
	}
	w.want("write", l.Do(<-detached, "acct/7", nil, func(ctx context.Context, _ fencedstore.Fence) error { return w.exec(ctx, payOne) }), nil)
}
