package main

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func TestEachRunPrintsWhatThePageShows(t *testing.T) {
	page, err := os.ReadFile("README.md")
	check(t, err)
	_, block, _ := strings.Cut(string(page), "```sh\ngo run ./examples/repository ")
	block, _, _ = strings.Cut(block, "```")
	_, shown, _ := strings.Cut(block, "\n# ")
	want := strings.ReplaceAll(shown, "# ", "")

	redisURL := "redis://" + testenv.NewRedis(t).Addr()
	postgresURL := testenv.Database(t)
	for range 2 {
		var out strings.Builder
		err := run(t.Context(), &out, redisURL, postgresURL)
		if err != nil || out.String() != want {
			t.Errorf("got %v and:\n%swant:\n%s", err, &out, want)
		}
	}
}

func TestSetUpFindsAMissingSchema(t *testing.T) {
	pool, err := pgxpool.New(t.Context(), testenv.Database(t))
	check(t, err)
	defer pool.Close()
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	defer func() { _ = rdb.Close() }()
	if _, _, err := setUp(t.Context(), pool, rdb); !errors.Is(err, postgres.ErrSchema) {
		t.Errorf("got %v, want ErrSchema", err)
	}
}

func TestRepositoryOnThePoolAndOnARepo(t *testing.T) {
	pool, err := pgxpool.New(t.Context(), testenv.Database(t))
	check(t, err)
	defer pool.Close()
	check(t, install(t.Context(), pool))
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	defer func() { _ = rdb.Close() }()
	store, locker, err := setUp(t.Context(), pool, rdb)
	check(t, err)
	defer func() { _ = locker.Close() }()

	for _, tc := range []struct {
		name                  string
		db                    DB
		wantOutside, wantLate error
	}{
		{name: "pool", db: pool},
		{name: "AllowUnfenced", db: store.RepoWith(&postgres.RepoOptions{AllowUnfenced: true}), wantLate: fencedstore.ErrStale},
		{name: "strict", db: store.RepoWith(nil), wantOutside: fencedstore.ErrNoFence, wantLate: fencedstore.ErrStale},
	} {
		t.Run(tc.name, func(t *testing.T) {
			checkCalls(t.Context(), t, tc.db, tc.wantOutside)

			noRenewal := &fencedlock.AcquireOptions{TTL: time.Hour}
			err := locker.Do(t.Context(), "account/7", noRenewal, func(ctx context.Context, _ fencedstore.Fence) error {
				checkCalls(ctx, t, tc.db, nil)
				check(t, takeOver(fencedstore.WithoutFences(ctx), pool, rdb))
				checkCalls(ctx, t, tc.db, tc.wantLate)
				return nil
			})
			if !errors.Is(err, fencedlock.ErrLost) {
				t.Errorf("Do: got %v, want ErrLost", err)
			}
		})
	}
}

// checkCalls expects want from a read, a write and a transaction on db.
func checkCalls(ctx context.Context, t *testing.T, db DB, want error) {
	t.Helper()
	accounts := &Accounts{db: db}
	if _, err := accounts.Balance(ctx, 7); !errors.Is(err, want) {
		t.Errorf("read: got %v, want %v", err, want)
	}
	if err := accounts.SetBalance(ctx, 7, 1); !errors.Is(err, want) {
		t.Errorf("write: got %v, want %v", err, want)
	}
	err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "UPDATE demo_account SET balance = 2")
		return err
	})
	if !errors.Is(err, want) {
		t.Errorf("transaction: got %v, want %v", err, want)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
