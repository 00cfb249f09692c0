package faults_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// rowLeader has what a leader needs to write the row 7 of a table in row mode.
type rowLeader struct {
	*deployment
	accounts *postgres.RowTable
	locker   *fencedlock.Locker
	logPath  string
}

func newRowLeader(t *testing.T) rowLeader {
	t.Helper()
	d := &deployment{T: t, postgres: testenv.SharedPostgres(t)}
	d.db = testdb.New(t, d.postgres)
	d.postgres.Do(t, d.db, "CREATE TABLE account AS SELECT 7 AS id; SELECT fencedstore.fence_rows('account')")
	pool, err := pgxpool.New(t.Context(), d.url())
	d.check(err)
	t.Cleanup(pool.Close)
	store, err := postgres.New(pool, nil)
	d.check(err)
	accounts, err := store.Rows(pgx.Identifier{"account"}, "id")
	d.check(err)

	logFile, err := os.Create(filepath.Join(t.TempDir(), "log"))
	d.check(err)
	t.Cleanup(func() { _ = logFile.Close() })
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).DirectAddr()})
	t.Cleanup(func() { _ = rdb.Close() })
	locker, err := fencedlock.New(rdb, &fencedlock.Options{RenewEvery: 100 * time.Millisecond, Logger: slog.New(slog.NewTextHandler(logFile, nil))})
	d.check(err)
	t.Cleanup(func() { _ = locker.Close() })
	return rowLeader{deployment: d, accounts: accounts, locker: locker, logPath: logFile.Name()}
}

func (r rowLeader) awaitWarning() {
	r.Helper()
	testenv.Eventually(r.T, 10*time.Second, "the leader is warned", func() bool {
		text, err := os.ReadFile(r.logPath)
		return err == nil && strings.Contains(string(text), "a store has refused its fence")
	})
}

// The leader ignores the error. A new term would not help, so the leader must keep its lock.
func TestLeaderThatWritesARowWithoutAClaimIsWarned(t *testing.T) {
	t.Parallel()
	r := newRowLeader(t)
	r.check(r.locker.Elect(t.Context(), "account/7", nil, func(ctx context.Context, f fencedstore.Fence) error {
		if _, err := r.accounts.Delete(ctx, f, 7); !errors.Is(err, fencedstore.ErrNotClaimed) {
			t.Fatalf("got %v, want ErrNotClaimed", err)
		}
		r.awaitWarning()
		return r.accounts.Claim(ctx, f, 7)
	}))
}

// An operator raises a row's fence with the UPDATE from docs/runbook.md. The leader's next claim of
// that row must fail, and its Locker must log a warning.
func TestLeaderInRowModeIsWarnedAfterTheRunbook(t *testing.T) {
	t.Parallel()
	r := newRowLeader(t)
	err := r.locker.Elect(t.Context(), "account/7", nil, func(ctx context.Context, f fencedstore.Fence) error {
		var observed atomic.Bool
		defer fencedstore.Observe(fencedstore.Observer{WriteRefused: func(_ context.Context, refused fencedstore.Fence, _ error) {
			if refused == f {
				observed.Store(true)
			}
		}})()
		r.check(r.accounts.Claim(ctx, f, 7))
		r.postgres.Do(t, r.db, raiseRows(t))
		if err := r.accounts.Claim(ctx, f, 7); !errors.Is(err, fencedstore.ErrStale) {
			t.Fatalf("got %v, want ErrStale", err)
		}
		r.awaitWarning()
		if observed.Load() {
			t.Error("an observer has got a refused claim")
		}
		return nil
	})
	r.check(err)
}

// raiseRows returns the UPDATE from docs/runbook.md that raises the fences in a table's rows.
func raiseRows(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/runbook.md")
	if err != nil {
		t.Fatal(err)
	}
	statement := regexp.MustCompile(`UPDATE account[^;]+;`).Find(page)
	if statement == nil {
		t.Fatal("the runbook has no UPDATE")
	}
	return string(statement)
}
