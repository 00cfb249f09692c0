package main

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func TestEachRunPrintsWhatThePageShows(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/sql.md")
	check(t, err)
	_, block, _ := strings.Cut(string(page), "```sh\ngo run ./examples/rowmode ")
	block, _, _ = strings.Cut(block, "```")
	_, shown, _ := strings.Cut(block, "\n")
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

func TestRowModeOnAWrappedHandleNeedsStoresOrNoFences(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), testenv.Database(t))
	check(t, err)
	defer pool.Close()
	check(t, install(t.Context(), pool))
	_, err = pool.Exec(t.Context(), "INSERT INTO rowmode_account VALUES (7, 100)")
	check(t, err)
	db, err := postgres.OpenSQL("pgx", pool.Config().ConnString(), nil)
	check(t, err)
	defer func() { _ = db.Close() }()
	store, err := postgres.New(pool, nil)
	check(t, err)
	repo := store.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})
	locker := locktest.Start(t).Locker(t, nil)
	const sql = `UPDATE rowmode_account SET balance = $3, fence_id = $1, fence_holder = sha256($2)
		WHERE id = 7 AND fencedstore.row_guard(fence_id, fence_holder, $1, sha256($2))`
	write := func(ctx context.Context, f fencedstore.Fence, want error) {
		if _, err := db.ExecContext(ctx, sql, f.ID, []byte(f.Holder), 1); !errors.Is(err, want) {
			t.Errorf("wrapped handle: got %v, want %v", err, want)
		}
		if _, err := repo.Exec(ctx, sql, f.ID, []byte(f.Holder), 1); !errors.Is(err, want) {
			t.Errorf("Repo: got %v, want %v", err, want)
		}
	}
	check(t, locker.Do(t.Context(), "account/7", nil, func(ctx context.Context, f fencedstore.Fence) error {
		write(fencedstore.WithoutFences(ctx), f, nil)
		write(ctx, f, fencedstore.ErrNotClaimed)
		return nil
	}))
	withStore := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{store}}
	check(t, locker.Do(t.Context(), "account/7", withStore, func(ctx context.Context, f fencedstore.Fence) error {
		write(ctx, f, nil)
		return nil
	}))
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
