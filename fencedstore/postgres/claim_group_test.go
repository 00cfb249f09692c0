package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgtest"
)

func numbered(prefix string, n int, id int64) (fs []fencedstore.Fence) {
	for i := range n {
		fs = append(fs, pgtest.NewFence(fmt.Sprint(prefix, i), id))
	}
	return fs
}

func claimAll(ctx context.Context, s fencedstore.Claimer, fs []fencedstore.Fence) []error {
	errs := make([]error, len(fs))
	var wg sync.WaitGroup
	for i, f := range fs {
		wg.Go(func() { errs[i] = s.Claim(ctx, f) })
	}
	wg.Wait()
	return errs
}

// exhaustedPool returns a pool whose only connection is in use. With such a pool, the store batches
// claims on a spare connection.
func exhaustedPool(tb testing.TB, url string, changes ...func(*pgxpool.Config)) *pgxpool.Pool {
	tb.Helper()
	pool := pgtest.OpenPool(tb, url, append(changes, pgtest.MaxConns(1))...)
	conn, err := pool.Acquire(tb.Context())
	pgtest.Must(tb, err)
	tb.Cleanup(conn.Release)
	return pool
}

func commitsOfMarks(tb testing.TB, pool *pgxpool.Pool) (n int) {
	tb.Helper()
	pgtest.Must(tb, pool.QueryRow(tb.Context(), "select count(distinct xmin::text) from fencedstore.fence").Scan(&n))
	return n
}

func TestEachClaimOfAGroupGetsItsOwnVerdict(t *testing.T) {
	t.Parallel()
	for _, mode := range pgtest.ExecModes {
		first, pool := pgtest.SetUp(t)
		pgtest.Exec(t, pool, "update fencedstore.floor set fence_id = 3")
		pgtest.BeginGuarded(t, pool, pgtest.Claim(t, first, "busy", 5))
		pgtest.Claim(t, first, "stale", 9)
		pgtest.Claim(t, first, "reused", 6)
		pgtest.Claim(t, first, "raised", 5)
		fs := append([]fencedstore.Fence{
			pgtest.NewFence("twice", 6), pgtest.NewFence("twice", 6), pgtest.NewFence("busy", 6), pgtest.NewFence("stale", 6), pgtest.NewFence("reused", 6), pgtest.NewFence("forgotten", 3),
			pgtest.Claim(t, first, "repeated", 6), pgtest.NewFence("raised", 6), pgtest.NewFence("NULL", 6), pgtest.NewFence("\",{}\\ \x00\xff'", 6),
		}, numbered("free", 50, 6)...)
		want := map[string]error{"busy": postgres.ErrBusy, "stale": fencedstore.ErrStale, "reused": fencedstore.ErrFenceReused, "forgotten": fencedstore.ErrStale}
		errs := claimAll(t.Context(), pgtest.NewSuccessor(t, exhaustedPool(t, pool.Config().ConnString(), pgtest.ExecMode(mode))), fs)
		if !slices.Contains(errs[:2], nil) || !errors.Is(errors.Join(errs[:2]...), fencedstore.ErrFenceReused) {
			t.Errorf("%v: two holders of one ID got %v, want one nil and one ErrFenceReused", mode, errs[:2])
		}
		for i, f := range fs {
			if guardErr := first.InTx(t.Context(), f, pgtest.Noop); i >= 2 && !errors.Is(errs[i], want[f.Resource]) || (guardErr == nil) != (errs[i] == nil) {
				t.Errorf("%v, %v: the claim got %v, a guard %v; want both to pass or both to fail, and %v from a claim without a rival for its ID",
					mode, f, errs[i], guardErr, want[f.Resource])
			}
		}
		if n := commitsOfMarks(t, pool); n > 15 {
			t.Errorf("%v: %d claims took %d commits", mode, len(fs), n)
		}
	}
}

func TestClaimThatFailsTheStatementFailsAlone(t *testing.T) {
	t.Parallel()
	_, pool := pgtest.SetUp(t)
	pgtest.Exec(t, pool, "alter table fencedstore.fence add check (resource <> 'r0')")
	s := pgtest.NewStore(t, exhaustedPool(t, pool.Config().ConnString(), pgtest.Setting("default_transaction_isolation", "serializable")), nil)
	if errs := claimAll(t.Context(), s, numbered("r", 10, 1)); !pgtest.HasSQLState(errs[0], "23514") || errors.Join(errs[1:]...) != nil {
		t.Errorf("got %v, want SQLSTATE 23514 for the first claim and nil for the others", errs)
	}
}

func TestBusyClaimsOnEveryConnectionBlockNoOther(t *testing.T) {
	t.Parallel()
	first, admin := pgtest.SetUp(t)
	s := pgtest.NewStore(t, pgtest.OpenPool(t, admin.Config().ConnString(), pgtest.MaxConns(2)), &postgres.Options{LockTimeout: time.Hour})
	holder := pgtest.BeginGuarded(t, admin, pgtest.Claim(t, first, "busy", 1))
	busy := make(chan []error, 1)
	go func() {
		busy <- claimAll(t.Context(), s, slices.Repeat([]fencedstore.Fence{pgtest.NewFence("busy", 2)}, 6))
	}()
	pgtest.UntilQueued(t, admin, 3) // the pool's two connections and the store's spare
	ctx, cancel := context.WithTimeout(t.Context(), pgtest.Within)
	defer cancel()
	pgtest.Must(t, errors.Join(claimAll(ctx, s, numbered("free", 20, 1))...))
	pgtest.Must(t, holder.Commit(ctx))
	pgtest.Must(t, errors.Join(<-busy...))
}

func TestClaimInItsGracePeriodSharesTheOnlyConnection(t *testing.T) {
	t.Parallel()
	first, admin := pgtest.SetUp(t)
	own := pgtest.OpenPool(t, admin.Config().ConnString(), pgtest.MaxConns(1))
	s := pgtest.NewStore(t, admin, &postgres.Options{ClaimDB: own, LockTimeout: time.Hour, EvictAfter: time.Hour})
	holder, newer := pgtest.BeginGuarded(t, admin, pgtest.Claim(t, first, "busy", 1)), pgtest.NewFence("busy", 2)
	busy := make(chan error, 1)
	go func() { busy <- s.Claim(pgtest.LeaseContext(t.Context(), newer), newer) }()
	pgtest.UntilQueued(t, admin, 1)
	ctx, cancel := context.WithTimeout(t.Context(), pgtest.Within)
	defer cancel()
	pgtest.Must(t, s.Claim(ctx, pgtest.NewFence("free", 1)))
	pgtest.Must(t, holder.Commit(ctx))
	pgtest.Must(t, <-busy)
}

func TestGroupThatIsNotKnownToBeDurableHasAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	// The server's synchronous standby never connects, so each claim blocks in its commit.
	url := pgtest.NewSynchronousServer(t).DirectURL("postgres")
	look := pgtest.OpenPool(t, url)
	s := pgtest.NewStore(t, exhaustedPool(t, url, func(c *pgxpool.Config) { postgres.WatchReplication(c.ConnConfig) }), nil)
	err := pgtest.CancelStandbyWait(t, look, func() error { return s.Claim(t.Context(), pgtest.NewFence("r", 1)) })
	if !errors.Is(err, fencedstore.ErrUnknownOutcome) || !errors.Is(err, postgres.ErrNotReplicated) {
		t.Errorf("the server's wait was cancelled: got %v, want ErrUnknownOutcome and ErrNotReplicated", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Claim(ctx, pgtest.NewFence("r", 2)) }()
	pgtest.UntilStandbyWaits(t, look, 1)
	cancel()
	if err := <-done; !errors.Is(err, fencedstore.ErrUnknownOutcome) || !errors.Is(err, context.Canceled) {
		t.Errorf("the caller left: got %v, want ErrUnknownOutcome and context.Canceled", err)
	}
}
