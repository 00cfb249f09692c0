package nesting_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

func (s *site) useClaimDB(t *testing.T, db, claimDB postgres.DB) {
	t.Helper()
	s.pgx = must(postgres.New(db, &postgres.Options{ClaimDB: claimDB}))(t)
	s.store = s.pgx
	s.transactions = pgxTransactions(s.locker, s.pgx)
}

// wantLookups takes locks inside repeatable-read transactions. Their snapshots hide the new claims,
// so the store must look the claims up on a second connection.
func (s *site) wantLookups(t *testing.T) {
	t.Helper()
	s.inEachTx(t, sql.LevelRepeatableRead, nil, s.writeUnder(s.otherDatabase))
	// A lock in this database must be refused: the snapshot may hide its previous holder's writes.
	s.inEachTx(t, sql.LevelRepeatableRead, fencedstore.ErrInvalidArgument, s.writeUnder(s.otherPool))
}

func TestLookupAvoidsAFullPgBouncer(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	pooled := testenv.NewPgBouncer(t, s.url, "max_db_connections = 1").URL(t, s.url)
	s.useClaimDB(t, openPool(t, pooled+"&default_query_exec_mode=exec"), openPool(t, s.url))
	s.wantLookups(t)
}

func TestLookupNeedsNoExpiredLoginOfAWrappedPool(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	expiring, _ := s.newRole(t, "SUPERUSER")
	renewed, login := s.newRole(t, "SUPERUSER")
	var user atomic.Pointer[string]
	user.Store(&expiring)
	open := func() *pgxpool.Pool {
		config := must(pgxpool.ParseConfig(login + "&pool_max_conns=1"))(t)
		config.BeforeConnect = func(_ context.Context, config *pgx.ConnConfig) error {
			config.User = *user.Load()
			return nil
		}
		pool := must(pgxpool.NewWithConfig(t.Context(), config))(t)
		t.Cleanup(pool.Close)
		return pool
	}
	pool := open()
	check(t, pool.Ping(t.Context()))
	s.exec(t, "ALTER ROLE "+expiring+" NOLOGIN")
	user.Store(&renewed)
	s.useClaimDB(t, struct{ *pgxpool.Pool }{pool}, open())
	s.wantLookups(t)
}

func TestLookupWorksIfClaimDBMayOnlyClaim(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	role, login := s.newRole(t, "")
	s.exec(t, fmt.Sprintf("GRANT USAGE ON SCHEMA fencedstore TO %[1]s; GRANT EXECUTE ON FUNCTION fencedstore.claim TO %[1]s", role))
	s.useClaimDB(t, openPool(t, s.url), openPool(t, login))
	s.wantLookups(t)
}

func TestLookupWorksIfClaimDBIsTheStoresFullPool(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	pool := openPool(t, s.url+"&pool_max_conns=1")
	for _, db := range []postgres.DB{pool, struct{ *pgxpool.Pool }{pool}} {
		s.useClaimDB(t, db, db)
		s.wantLookups(t)
	}
}
