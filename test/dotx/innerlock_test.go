package dotx_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// These tests take a second lock inside InTx. As in DoTx, that lock must guard the transaction.

type inTxFunc func(ctx context.Context, s *postgres.Store, f fencedstore.Fence, fn func(pgx.Tx) error) error

var formsOfInTx = map[string]inTxFunc{
	"InTx": func(ctx context.Context, s *postgres.Store, f fencedstore.Fence, fn func(pgx.Tx) error) error {
		return s.InTx(ctx, f, fn)
	},
	"InTxOptions": func(ctx context.Context, s *postgres.Store, f fencedstore.Fence, fn func(pgx.Tx) error) error {
		return s.InTxOptions(ctx, f, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, fn)
	},
	"InTxMany": func(ctx context.Context, s *postgres.Store, f fencedstore.Fence, fn func(pgx.Tx) error) error {
		return s.InTxMany(ctx, []fencedstore.Fence{f}, fn)
	},
	"InTxManyOptions": func(ctx context.Context, s *postgres.Store, f fencedstore.Fence, fn func(pgx.Tx) error) error {
		return s.InTxManyOptions(ctx, []fencedstore.Fence{f}, pgx.TxOptions{}, fn)
	},
}

// inTx runs fn in InTx, under the lock "order".
func (c *client) inTx(ctx context.Context, fn work) error {
	return c.locker.Do(ctx, "order", nil, func(ctx context.Context, f fencedstore.Fence) error {
		return c.pgxStore.InTx(ctx, f, func(tx pgx.Tx) error { return fn.onPgx(ctx, tx) })
	})
}

// hold acquires a lock for the rest of the test. The returned context carries the lock's fence, and
// is never canceled.
func (c *client) hold(ctx context.Context, t *testing.T, name string, opts *fencedlock.AcquireOptions) (context.Context, *fencedlock.Lock) {
	t.Helper()
	lock, err := c.locker.Acquire(ctx, name, opts)
	must(t, err)
	held, cancel := lock.Context(ctx)
	t.Cleanup(cancel)
	return context.WithoutCancel(held), lock
}

// overtake makes lock stale by claiming a newer fence, without telling its holder.
func (c *client) overtake(t *testing.T, lock *fencedlock.Lock) {
	t.Helper()
	f := lock.Fence()
	f.ID, f.Holder = f.ID+1, fencedstore.NewHolder()
	must(t, c.store.Claim(t.Context(), f))
}

// Each transaction takes a second lock, and releases it before committing. The lock's next holder
// must still wait for that commit, or it would read an old balance.
func TestLockTakenInsideInTxLosesNoUpdate(t *testing.T) {
	t.Parallel()
	for form, inTx := range formsOfInTx {
		t.Run(form, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			var wg sync.WaitGroup
			for i := range 4 {
				c := s.open(t, pgxQuick, config{store: postgres.Options{EvictAfter: patience}})
				job := func(ctx context.Context, f fencedstore.Fence) error {
					return inTx(ctx, c.pgxStore, f, func(tx pgx.Tx) error {
						h := pgxHandle{tx, tx}
						err := c.locker.Do(ctx, t.Name(), nil, func(ctx context.Context, _ fencedstore.Fence) error { return s.readThenDeposit(ctx, h) })
						return errors.Join(err, h.exec(ctx, "SELECT pg_sleep(0.005)"))
					})
				}
				wg.Go(func() {
					for range 10 {
						if err := c.locker.Do(t.Context(), fmt.Sprint("order/", i), nil, job); err != nil {
							t.Error(err)
						}
					}
				})
			}
			wg.Wait()
			s.wantBalance(t, "140")
		})
	}
}

func TestOvertakenLockInsideInTxRollsItBack(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	c := s.open(t, pgxQuick, config{})
	elsewhere := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{memstore.New()}}
	for what, further := range map[string]func(ctx context.Context) context.Context{
		"its own context": func(ctx context.Context) context.Context { return ctx },
		"below a lock about another store": func(ctx context.Context) context.Context {
			ctx, _ = c.hold(ctx, t, "file", elsewhere)
			return ctx
		},
	} {
		err := c.inTx(t.Context(), afterDeposit(func(ctx context.Context, tx handle) error {
			ctx, lock := c.hold(ctx, t, t.Name()+what, nil)
			c.overtake(t, lock)
			_ = tx.exec(further(ctx), deposit)
			return nil
		}))
		if !errors.Is(err, fencedstore.ErrStale) {
			t.Errorf("%s: got %v, want ErrStale", what, err)
		}
	}
	s.wantBalance(t, "100")
}

func TestStaleFenceOfAStatementsContextRefusesInTx(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	c := s.open(t, pgxQuick, config{})
	earlier, lock := c.hold(t.Context(), t, "earlier", nil)
	c.overtake(t, lock)
	for what, statementContext := range map[string]func(ctx context.Context) context.Context{
		"a lock that has ended": func(ctx context.Context) context.Context {
			ctx, lock := c.hold(ctx, t, "ended", nil)
			must(t, lock.Release(ctx))
			c.overtake(t, lock)
			return ctx
		},
		"a lock from before the transaction": func(context.Context) context.Context { return earlier },
		"an earlier lock around a new one": func(context.Context) context.Context {
			ctx, _ := c.hold(earlier, t, t.Name(), nil)
			return ctx
		},
		"a fence without a lock": func(ctx context.Context) context.Context { return fencedstore.NewContext(ctx, lock.Fence()) },
	} {
		err := c.inTx(t.Context(), func(ctx context.Context, tx handle) error { return tx.exec(statementContext(ctx), deposit) })
		if !errors.Is(err, fencedstore.ErrStale) {
			t.Errorf("%s: got %v, want ErrStale", what, err)
		}
	}
	s.wantBalance(t, "100")
}

func TestInTxSkipsALockOfAnotherStoreAndALockThatIsLeftOut(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	c := s.open(t, pgxQuick, config{})
	for what, statementContext := range map[string]func(ctx context.Context) context.Context{
		"a lock about another store": func(ctx context.Context) context.Context {
			ctx, _ = c.hold(ctx, t, "file", &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{memstore.New()}})
			return ctx
		},
		"WithoutFences": func(ctx context.Context) context.Context {
			ctx, lock := c.hold(ctx, t, "left out", nil)
			c.overtake(t, lock)
			return fencedstore.WithoutFences(ctx)
		},
	} {
		err := c.inTx(t.Context(), func(ctx context.Context, tx handle) error { return tx.exec(statementContext(ctx), deposit) })
		if err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	s.wantBalance(t, "102")
}

// A transaction takes the same lock twice in a row. The second acquire normally fails, because the
// open transaction still uses the first fence. With WithoutFences, it must succeed.
func TestWithoutFencesKeepsAnInnerLockOutOfInTx(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	c := s.open(t, pgxQuick, config{store: postgres.Options{EvictAfter: 100 * time.Millisecond}})
	takeSlotTwice := func(level pgx.TxIsoLevel, opts *fencedlock.AcquireOptions, statementContext func(context.Context) context.Context) error {
		return c.locker.Do(t.Context(), "order", nil, func(ctx context.Context, f fencedstore.Fence) error {
			return c.pgxStore.InTxOptions(ctx, f, pgx.TxOptions{IsoLevel: level}, func(tx pgx.Tx) error {
				for range 2 {
					err := c.locker.DoAny(ctx, []string{t.Name()}, opts, func(ctx context.Context, _ fencedstore.Fence) error {
						return pgxHandle{tx, tx}.exec(statementContext(ctx), deposit)
					})
					if err != nil {
						return err
					}
				}
				const guards = "SELECT count(*) FROM pg_locks WHERE classid = 1179538243 AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
				if got := s.query(t, guards); got != "1" {
					t.Errorf("%s: got %s guards, want only that of the outer lock", level, got)
				}
				return nil
			})
		})
	}
	withFences := func(ctx context.Context) context.Context { return ctx }
	for _, level := range []pgx.TxIsoLevel{pgx.ReadCommitted, pgx.RepeatableRead} {
		wantOnly(t, takeSlotTwice(level, nil, withFences), fencedstore.ErrInvalidArgument)
		must(t, takeSlotTwice(level, nil, fencedstore.WithoutFences))
		must(t, takeSlotTwice(level, &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{}}, withFences))
	}
	s.wantBalance(t, "108")
}

func TestInTxIsGuardedOnlyByItsArgumentIfNoContextHasALock(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	c := s.open(t, pgxQuick, config{})
	outer, overtaken := c.hold(t.Context(), t, "outer", nil)
	c.overtake(t, overtaken)
	both, lock := c.hold(outer, t, "inner", nil)
	send := func(ctx context.Context) func(pgx.Tx) error {
		return func(tx pgx.Tx) error { return pgxHandle{tx, tx}.exec(ctx, deposit) }
	}
	none := fencedstore.WithoutFences(both)
	wantOnly(t, c.pgxStore.InTx(outer, lock.Fence(), send(none)), fencedstore.ErrStale)
	wantOnly(t, c.pgxStore.InTx(none, lock.Fence(), send(both)), fencedstore.ErrStale)
	must(t, c.pgxStore.InTx(none, lock.Fence(), send(none)))
	s.wantBalance(t, "101")
}

func TestInTxGoesOnAfterAStatementThatALostLockKeptFromTheServer(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	c := s.open(t, pgxQuick, config{})
	must(t, c.inTx(t.Context(), afterDeposit(func(ctx context.Context, tx handle) error {
		err := c.locker.Do(ctx, t.Name(), &fencedlock.AcquireOptions{MaxHold: fencedlock.MinTTL}, func(ctx context.Context, _ fencedstore.Fence) error {
			<-ctx.Done()
			return tx.exec(ctx, deposit)
		})
		if !errors.Is(err, fencedlock.ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
		return nil
	})))
	s.wantBalance(t, "101")
}

// onRepo returns functions that call RunOnce and Queue.Finish through a Repo, so that a lock taken
// inside fn guards the transaction. Use each id only once per function.
func onRepo(t *testing.T, s site, c *client) map[string]func(id int64, fn func(pgx.Tx) error) error {
	t.Helper()
	s.query(t, `CREATE TABLE jobs (id bigint PRIMARY KEY, attempt bigint DEFAULT 1, due timestamptz DEFAULT now(), done_at timestamptz);
		INSERT INTO jobs SELECT generate_series(0, 9)`)
	repo := c.pgxStore.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})
	queue, err := postgres.NewQueue(repo, pgx.Identifier{"jobs"}, nil)
	must(t, err)
	return map[string]func(int64, func(pgx.Tx) error) error{
		"RunOnce": func(id int64, fn func(pgx.Tx) error) error {
			_, err := postgres.RunOnce(t.Context(), repo, fmt.Sprint(id), fn)
			return err
		},
		"Finish": func(id int64, fn func(pgx.Tx) error) error {
			return queue.Finish(t.Context(), postgres.Job{ID: id, Attempt: 1}, fn)
		},
	}
}

func TestLockTakenInsideAJobOnARepoGuardsIt(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	c := s.open(t, pgxQuick, config{})
	for name, call := range onRepo(t, s, c) {
		must(t, call(1, func(tx pgx.Tx) error {
			err := c.locker.Do(t.Context(), t.Name()+name, nil, func(ctx context.Context, _ fencedstore.Fence) error {
				return s.readThenDeposit(ctx, pgxHandle{tx, tx})
			})
			const guards = "SELECT count(*) FROM pg_locks WHERE classid = 1179538243 AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
			if got := s.query(t, guards); got == "0" {
				t.Errorf("%s: no guard outlasts the inner lock", name)
			}
			return err
		}))
		wantOnly(t, call(4, func(tx pgx.Tx) error { return statements(deposit, "COMMIT").onPgx(t.Context(), tx) }), fencedstore.ErrInvalidArgument)
		for id, ignored := range map[int64]bool{2: false, 3: true} {
			wantOnly(t, call(id, func(tx pgx.Tx) error {
				ctx, lock := c.hold(t.Context(), t, fmt.Sprint(t.Name(), name, id), nil)
				c.overtake(t, lock)
				err := pgxHandle{tx, tx}.exec(ctx, deposit)
				if ignored {
					return nil
				}
				return err
			}), fencedstore.ErrStale)
		}
	}
	s.wantBalance(t, "102")
}
