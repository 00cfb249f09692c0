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
)

func numbered(prefix string, n int, id int64) (fs []fencedstore.Fence) {
	for i := range n {
		fs = append(fs, fence(fmt.Sprint(prefix, i), id))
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

// exhaustedPool has its only connection taken, so that every claim joins a group.
func exhaustedPool(tb testing.TB, url string, changes ...func(*pgxpool.Config)) *pgxpool.Pool {
	tb.Helper()
	pool := openPool(tb, url, append(changes, maxConns(1))...)
	conn, err := pool.Acquire(tb.Context())
	must(tb, err)
	tb.Cleanup(conn.Release)
	return pool
}

func commitsOfMarks(tb testing.TB, pool *pgxpool.Pool) (n int) {
	tb.Helper()
	must(tb, pool.QueryRow(tb.Context(), "select count(distinct xmin::text) from fencedstore.fence").Scan(&n))
	return n
}

func TestEachClaimOfAGroupGetsItsOwnVerdict(t *testing.T) {
	t.Parallel()
	for _, mode := range execModes {
		first, pool := setUp(t)
		run(t, pool, "update fencedstore.floor set fence_id = 3")
		stuck(t, pool, claimed(t, first, "busy", 5))
		claimed(t, first, "stale", 9)
		claimed(t, first, "reused", 6)
		claimed(t, first, "raised", 5)
		fs := append([]fencedstore.Fence{
			fence("twice", 6), fence("twice", 6), fence("busy", 6), fence("stale", 6), fence("reused", 6), fence("forgotten", 3),
			claimed(t, first, "repeated", 6), fence("raised", 6), fence("NULL", 6), fence("\",{}\\ \x00\xff'", 6),
		}, numbered("free", 50, 6)...)
		want := map[string]error{"busy": postgres.ErrBusy, "stale": fencedstore.ErrStale, "reused": fencedstore.ErrFenceReused, "forgotten": fencedstore.ErrStale}
		errs := claimAll(t.Context(), newSuccessor(t, exhaustedPool(t, pool.Config().ConnString(), execMode(mode))), fs)
		if !slices.Contains(errs[:2], nil) || !errors.Is(errors.Join(errs[:2]...), fencedstore.ErrFenceReused) {
			t.Errorf("%v: two holders of one ID got %v", mode, errs[:2])
		}
		for i, f := range fs {
			if guardErr := first.InTx(t.Context(), f, noop); i >= 2 && !errors.Is(errs[i], want[f.Resource]) || (guardErr == nil) != (errs[i] == nil) {
				t.Errorf("%v, %v: the claim got %v, a guard %v", mode, f, errs[i], guardErr)
			}
		}
		if n := commitsOfMarks(t, pool); n > 15 {
			t.Errorf("%v: %d claims took %d commits", mode, len(fs), n)
		}
	}
}

func TestClaimThatFailsTheStatementFailsAlone(t *testing.T) {
	t.Parallel()
	_, pool := setUp(t)
	run(t, pool, "alter table fencedstore.fence add check (resource <> 'r0')")
	s := newStore(t, exhaustedPool(t, pool.Config().ConnString(), setting("default_transaction_isolation", "serializable")), nil)
	if errs := claimAll(t.Context(), s, numbered("r", 10, 1)); !isCode(errs[0], "23514") || errors.Join(errs[1:]...) != nil {
		t.Errorf("got %v", errs)
	}
}

func TestBusyClaimsOnEveryConnectionBlockNoOther(t *testing.T) {
	t.Parallel()
	first, admin := setUp(t)
	s := newStore(t, openPool(t, admin.Config().ConnString(), maxConns(2)), &postgres.Options{LockTimeout: time.Hour})
	holder := stuck(t, admin, claimed(t, first, "busy", 1))
	busy := make(chan []error, 1)
	go func() { busy <- claimAll(t.Context(), s, slices.Repeat([]fencedstore.Fence{fence("busy", 2)}, 6)) }()
	untilQueued(t, admin, 3) // the pool and one spare
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	must(t, errors.Join(claimAll(ctx, s, numbered("free", 20, 1))...))
	must(t, holder.Commit(ctx))
	must(t, errors.Join(<-busy...))
}

func TestClaimInItsGracePeriodSharesTheOnlyConnection(t *testing.T) {
	t.Parallel()
	first, admin := setUp(t)
	own := openPool(t, admin.Config().ConnString(), maxConns(1))
	s := newStore(t, admin, &postgres.Options{ClaimDB: own, LockTimeout: time.Hour, EvictAfter: time.Hour})
	holder, newer := stuck(t, admin, claimed(t, first, "busy", 1)), fence("busy", 2)
	busy := make(chan error, 1)
	go func() { busy <- s.Claim(leased(t.Context(), newer), newer) }()
	untilQueued(t, admin, 1)
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	must(t, s.Claim(ctx, fence("free", 1)))
	must(t, holder.Commit(ctx))
	must(t, <-busy)
}

func TestGroupThatIsNotKnownToBeDurableHasAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	url := newSynchronousServer(t).DirectURL("postgres") // sessions wait for no standby by default
	look := openPool(t, url)
	s := newStore(t, exhaustedPool(t, url, func(c *pgxpool.Config) { postgres.WatchReplication(c.ConnConfig) }), nil)
	err := cancelled(t, look, func() error { return s.Claim(t.Context(), fence("r", 1)) })
	if !errors.Is(err, fencedstore.ErrUnknownOutcome) || !errors.Is(err, postgres.ErrNotReplicated) {
		t.Errorf("the server's wait was cancelled: got %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Claim(ctx, fence("r", 2)) }()
	untilInSync(t, look, 1)
	cancel()
	if err := <-done; !errors.Is(err, fencedstore.ErrUnknownOutcome) || !errors.Is(err, context.Canceled) {
		t.Errorf("the caller left: got %v", err)
	}
}
