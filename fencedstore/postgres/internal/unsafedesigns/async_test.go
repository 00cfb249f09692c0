package unsafedesigns_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgtest"
	"github.com/fenced-go/fenced/internal/testenv"
)

const setBalance = "update account set balance = $1"

// In this unsafe design, a claim returns before it is on disk. The new holder claims and reads the
// balance, and then a crash loses the claim. The old holder can now write again, and the new holder
// overwrites that update.
func TestClaimThatTheFirstWriteFlushesLosesAnUpdate(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	// The new holder has two ways to write although its claim was lost.
	for name, write := range map[string]func(*crashScene, int64){
		"the claim is repeated":                  (*crashScene).claimAgainAndWrite,
		"the fence is an outer one at a service": (*crashScene).writeAtService,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sc := newCrashScene(t)

			read := sc.loseAsyncClaim()
			if err := sc.write(sc.old, read+10); err != nil {
				t.Fatalf("naive: the old holder got %v, want success", err)
			}
			if err := sc.write(sc.newer, read+1); !errors.Is(err, fencedstore.ErrNotClaimed) {
				t.Fatalf("naive: the newer holder's plain write got %v, want %v", err, fencedstore.ErrNotClaimed)
			}
			write(sc, read+1)
			if got := sc.balance(); got != read+1 {
				t.Errorf("naive: the balance is %d, want %d, without the old holder's 10", got, read+1)
			}

			read = sc.claimReadAndCrash(sc.s.Claim)
			if err := sc.write(sc.old, read+10); !errors.Is(err, fencedstore.ErrStale) {
				t.Errorf("the old holder got %v, want %v", err, fencedstore.ErrStale)
			}
			write(sc, read+1)
			if got := sc.balance(); got != read+1 {
				t.Errorf("the balance is %d, want %d", got, read+1)
			}
		})
	}
}

// crashScene is a fixture with a server that can be killed, and one account
// guarded by resource "r".
type crashScene struct {
	tb         testing.TB
	pg         *testenv.Postgres
	pool       *pgxpool.Pool
	s          *postgres.Store
	old, newer fencedstore.Fence
}

func newCrashScene(tb testing.TB) *crashScene {
	tb.Helper()
	pg := pgtest.NewLazyServer(tb)
	pool := pgtest.OpenPool(tb, pg.DirectURL("postgres"), pgtest.Setting("synchronous_commit", "on"))
	pgtest.Exec(tb, pool, "create table account as select 100::int8 as balance")
	return &crashScene{tb: tb, pg: pg, pool: pool, s: pgtest.NewStore(tb, pool, nil)}
}

// claimReadAndCrash lets a new holder claim with the given function and read the balance. It then
// crashes and restarts the server.
func (sc *crashScene) claimReadAndCrash(claim func(context.Context, fencedstore.Fence) error) (read int64) {
	sc.tb.Helper()
	sc.old = pgtest.Claim(sc.tb, sc.s, "r", sc.newer.ID+1)
	sc.newer = pgtest.NewFence("r", sc.old.ID+1)
	ctx := pgtest.LeaseContext(sc.tb.Context(), sc.newer)
	pgtest.Must(sc.tb, claim(ctx, sc.newer))
	pgtest.Must(sc.tb, sc.s.RepoWith(nil).QueryRow(ctx, "select balance from account").Scan(&read))
	sc.pg.Kill(sc.tb)
	sc.pg.Start(sc.tb)
	sc.pool.Reset()
	return read
}

// loseAsyncClaim repeats claimReadAndCrash until a crash loses the unflushed claim.
func (sc *crashScene) loseAsyncClaim() (read int64) {
	sc.tb.Helper()
	for range 10 {
		read = sc.claimReadAndCrash(sc.claimAsync)
		var mark int64
		pgtest.Must(sc.tb, sc.pool.QueryRow(sc.tb.Context(), "select fence_id from fencedstore.fence where resource = 'r'").Scan(&mark))
		if mark == sc.old.ID {
			return read
		}
	}
	sc.tb.Fatal("naive: no claim was lost in ten crashes")
	return 0
}

func (sc *crashScene) claimAsync(ctx context.Context, f fencedstore.Fence) error {
	const claim = "select set_config('synchronous_commit', 'off', true) from fencedstore.claim($1::text, $2::int8, $3::bytea, 1000)"
	return pgtest.ErrorOf(sc.pool.Exec(ctx, claim, f.Resource, f.ID, []byte(f.Holder)))
}

func (sc *crashScene) write(f fencedstore.Fence, balance int64) error {
	return pgtest.ErrorOf(sc.s.Exec(sc.tb.Context(), f, setBalance, balance))
}

func (sc *crashScene) balance() (balance int64) {
	sc.tb.Helper()
	pgtest.Must(sc.tb, sc.pool.QueryRow(sc.tb.Context(), "select balance from account").Scan(&balance))
	return balance
}

func (sc *crashScene) claimAgainAndWrite(balance int64) {
	sc.tb.Helper()
	pgtest.Must(sc.tb, pgtest.NewStore(sc.tb, sc.pool, nil).Claim(sc.tb.Context(), sc.newer))
	pgtest.Must(sc.tb, sc.write(sc.newer, balance))
}

// writeAtService writes the balance through an HTTP service. The request carries two fences:
// sc.newer as the outer lock, and a fresh inner lock.
func (sc *crashScene) writeAtService(balance int64) {
	sc.tb.Helper()
	written := make(chan error, 1)
	service := httptest.NewServer(httpfence.Require(nil, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		written <- pgtest.ErrorOf(sc.s.RepoWith(nil).Exec(r.Context(), setBalance, balance))
	})))
	defer service.Close()
	client, err := httpfence.NewClient(service.Client(), service.URL)
	pgtest.Must(sc.tb, err)
	inner := pgtest.Claim(sc.tb, sc.s, "inner", sc.newer.ID)
	ctx := pgtest.LeaseContext(pgtest.LeaseContext(sc.tb.Context(), sc.newer), inner)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, service.URL, nil)
	pgtest.Must(sc.tb, err)
	resp, err := client.Do(req)
	pgtest.Must(sc.tb, err)
	pgtest.Must(sc.tb, resp.Body.Close())
	if resp.StatusCode != http.StatusOK {
		sc.tb.Fatalf("the service answered %s, want 200", resp.Status)
	}
	pgtest.Must(sc.tb, <-written)
}
