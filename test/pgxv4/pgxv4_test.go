// Package pgxv4_test runs the Postgres store on the database/sql driver of pgx v4. It is apart from
// the tests of other drivers, because v4 and v5 compete for the driver name "pgx".
package pgxv4_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v4/stdlib"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T) (*sql.DB, *postgres.SQLStore) {
	t.Helper()
	db, err := postgres.OpenSQL("pgx/v4", testenv.Database(t), nil)
	check(t, err)
	t.Cleanup(func() { _ = db.Close() })
	_, err = migrate.Up(t.Context(), db)
	check(t, err)
	store, err := postgres.NewSQL(db, nil)
	check(t, err)
	check(t, store.Check(t.Context()))
	return db, store
}

func TestLockRisesAboveARaisedMark(t *testing.T) {
	t.Parallel()
	db, store := open(t)
	mark := time.Now().Add(time.Minute).UnixMicro()
	_, err := store.Raise(t.Context(), mark)
	check(t, err)
	locker := locktest.Start(t).Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	check(t, locker.Do(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
		if f.ID <= mark {
			t.Errorf("got fence %d, want one above %d", f.ID, mark)
		}
		_, err := db.ExecContext(ctx, "SELECT 1")
		return err
	}))
}

func TestRefusalNamesTheStaleFenceAmongSeveral(t *testing.T) {
	t.Parallel()
	db, store := open(t)
	claim := func(resource string, id int64) fencedstore.Fence {
		f := fencedstore.Fence{Resource: resource, ID: id, Holder: fencedstore.NewHolder()}
		check(t, store.Claim(t.Context(), f))
		return f
	}
	fences := []fencedstore.Fence{claim("a", 1), claim("b", 1)}
	claim("b", 2)
	tx, err := db.BeginTx(t.Context(), nil)
	check(t, err)
	defer func() { _ = tx.Rollback() }()
	err = postgres.GuardManySQL(t.Context(), tx, fences)
	if stale, ok := errors.AsType[*fencedstore.StaleError](err); !ok || stale.Fence != fences[1] || stale.Newest != 2 {
		t.Errorf("got %v, want that b is stale by 2", err)
	}
}

// Postgres reports a full lock table as out_of_memory, and only the error's hint gives the cause.
// The store must read that hint from a pgx v4 error too, to know that the write failed.
func TestFullLockTableIsACertainFailure(t *testing.T) {
	t.Parallel()
	db, store := open(t)
	_, err := db.ExecContext(t.Context(), `
		CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql
		AS $$ BEGIN RAISE out_of_memory USING HINT = 'max_locks_per_transaction'; END $$;
		CREATE TRIGGER fail BEFORE INSERT ON fencedstore.fence EXECUTE FUNCTION fail()`)
	check(t, err)
	err = store.Claim(t.Context(), fencedstore.Fence{Resource: "r", ID: 1, Holder: fencedstore.NewHolder()})
	if !errors.Is(err, postgres.ErrLockTableFull) || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want ErrLockTableFull and a known outcome", err)
	}
}
