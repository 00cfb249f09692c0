package postgres_test

import (
	"context"
	"database/sql"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

const largeSet = 10_000

// defaultServer returns a pool on a server whose lock table has the default size. Large sets
// would fill the table of the shared server.
func defaultServer(tb testing.TB) *pgxpool.Pool {
	tb.Helper()
	url := testenv.NewPostgres(tb, "-c", "max_connections=100").DirectURL("postgres")
	prepare(tb, url)
	return openPool(tb, url)
}

func fenceSet(prefix string, n int, id int64) []fencedstore.Fence {
	fs := make([]fencedstore.Fence, n)
	for i := range fs {
		fs[i] = fence(prefix+strconv.Itoa(i), id)
	}
	return fs
}

// claimSet claims 128 fences at once, as a Locker does.
func claimSet(tb testing.TB, s fencedstore.Claimer, fs []fencedstore.Fence) []fencedstore.Fence {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), within)
	defer cancel()
	errs := make([]error, 128)
	var wg sync.WaitGroup
	for w := range errs {
		wg.Go(func() {
			for i := w; i < len(fs) && errs[w] == nil; i += len(errs) {
				errs[w] = s.Claim(leased(ctx, fs[i]), fs[i])
			}
		})
	}
	wg.Wait()
	must(tb, errors.Join(errs...))
	return fs
}

func withSet(ctx context.Context, lease fencedstore.Lease, fs ...fencedstore.Fence) context.Context {
	set := make([]fencedstore.Tenure, len(fs))
	for i, f := range fs {
		set[i] = fencedstore.Tenure{Fence: f, Lease: lease}
	}
	return fencedstore.WithTenures(ctx, set...)
}

func openConnector(tb testing.TB, pool *pgxpool.Pool) *sql.DB {
	tb.Helper()
	db, err := postgres.OpenSQL("pgx", pool.Config().ConnString(), nil)
	must(tb, err)
	tb.Cleanup(func() { _ = db.Close() })
	return db
}

// waysToGuardSets adds the ways that take fences from the context to waysToGuardMany.
func waysToGuardSets(tb testing.TB, s *postgres.Store, pool *pgxpool.Pool) map[string]many {
	tb.Helper()
	db, leader := openConnector(tb, pool), fence("leader", 1)
	ways := waysToGuardMany(tb, s, pool, pgx.ReadCommitted)
	for name, carry := range map[string]func(context.Context, []fencedstore.Fence) context.Context{
		"": func(ctx context.Context, fs []fencedstore.Fence) context.Context { return withSet(ctx, nil, fs...) },
		" under a leader": func(ctx context.Context, fs []fencedstore.Fence) context.Context {
			return withSet(withSet(ctx, nil, leader), nil, fs...)
		},
		" around a lock": func(ctx context.Context, fs []fencedstore.Fence) context.Context {
			return withSet(withSet(ctx, nil, fs[1:]...), nil, fs[0])
		},
	} {
		ways["Repo"+name] = func(ctx context.Context, fs []fencedstore.Fence, key string) error {
			_, err := s.Repo().Exec(carry(ctx, fs), upsert, []byte(key), []byte("v"))
			return err
		}
		ways["connector"+name] = func(ctx context.Context, fs []fencedstore.Fence, key string) error {
			_, err := db.ExecContext(carry(ctx, fs), upsert, []byte(key), []byte("v"))
			return err
		}
	}
	return ways
}

func TestLargeSetIsGuardedOnADefaultServer(t *testing.T) {
	t.Parallel()
	pool := defaultServer(t)
	s := newStore(t, pool, nil)
	fs := claimSet(t, s, fenceSet("account/", largeSet, 7))
	last := len(fs) - 1
	for name, work := range waysToGuardSets(t, s, pool) {
		if err := work(t.Context(), fs, name); err != nil || value(t, pool, name) == "" {
			t.Errorf("%s: got %v, want a committed write", name, err)
		}
		refusedMany(t, work, pool, name, fs, last, fence(fs[last].Resource, 6), fencedstore.ErrStale)
	}
}

func TestOuterFencesOfALargeSetApplyOnlyIfClaimed(t *testing.T) {
	t.Parallel()
	url := database(t)
	for _, level := range []string{"read committed", "serializable"} {
		pool := openPool(t, url, setting("default_transaction_isolation", level))
		s := newStore(t, pool, &postgres.Options{LockTimeout: 50 * time.Millisecond})
		inner := claimSet(t, s, fenceSet(level, 40, 7))
		applies, unknown, ahead := claimed(t, s, "applies "+level, 7), fence("unknown "+level, 7), claimed(t, s, "ahead "+level, 7)
		ahead.ID++
		tx, err := s.RepoWith(nil).Begin(withSet(withSet(t.Context(), nil, unknown, applies, ahead), nil, inner...))
		must(t, err)
		for f, want := range map[fencedstore.Fence]error{inner[39]: postgres.ErrBusy, applies: postgres.ErrBusy, unknown: nil, ahead: nil} {
			if err := s.Claim(t.Context(), fence(f.Resource, 9)); !errors.Is(err, want) {
				t.Errorf("%s: claim over %v: got %v, want %v", level, f, err, want)
			}
		}
		must(t, tx.Commit(t.Context()))

		// The first fence is the outer one.
		work := func(ctx context.Context, fs []fencedstore.Fence, key string) error {
			_, err := s.Repo().Exec(withSet(withSet(ctx, nil, fs[0]), nil, fs[1:]...), upsert, []byte(key), []byte("v"))
			return err
		}
		refusedMany(t, work, pool, level, inner, 0, fence(inner[0].Resource, 6), fencedstore.ErrStale)
		refusedMany(t, work, pool, level, inner, 0, fence(inner[0].Resource, 7), fencedstore.ErrFenceReused)
		refusedMany(t, work, pool, level, inner, 39, fence(inner[39].Resource, 8), fencedstore.ErrNotClaimed)
	}
	pool := openPool(t, url)
	s := newStore(t, pool, nil)
	_, err := pool.Exec(t.Context(), "select fencedstore.raise(100)")
	must(t, err)
	ctx := withSet(withSet(t.Context(), nil, fence("below the floor", 1)), nil, claimSet(t, s, fenceSet("above/", 40, 200))...)
	_, err = s.Repo().Exec(ctx, "select")
	must(t, err)
}

func TestLargeSetIsTakenOver(t *testing.T) {
	t.Parallel()
	pool := defaultServer(t)
	opts := &postgres.Options{EvictAfter: 10 * time.Millisecond}
	db := openConnector(t, pool)
	db.SetMaxOpenConns(16)
	sqlStore, err := postgres.NewSQL(db, opts)
	must(t, err)
	s := newStore(t, pool, opts)
	older := claimSet(t, s, fenceSet("account/", largeSet, 1))
	for name, next := range map[string]fencedstore.Claimer{"pgx": s, "database/sql": sqlStore} {
		var newer []fencedstore.Fence
		err := s.InTxMany(t.Context(), older, func(tx pgx.Tx) error {
			newer = claimSet(t, next, fenceSet("account/", largeSet, older[0].ID+1))
			return put(t.Context(), tx, name)
		})
		if err == nil || value(t, pool, name) != "" {
			t.Errorf("%s: got %v, want the older transaction ended", name, err)
		}
		if err := s.InTxMany(t.Context(), older, noop); !errors.Is(err, fencedstore.ErrStale) {
			t.Errorf("%s: got %v, want ErrStale", name, err)
		}
		must(t, s.InTxMany(t.Context(), newer, noop))
		older = newer
	}
}
