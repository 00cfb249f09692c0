package main

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	_ "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	"github.com/fenced-go/fenced/migrations/mysql/migrate"
)

// startLeader runs leadScheduler until the test ends, and returns the context of its running task.
func startLeader(t *testing.T, locker *fencedlock.Locker) context.Context {
	t.Helper()
	started := make(chan context.Context, 1)
	task := func(ctx context.Context) error {
		started <- ctx
		<-ctx.Done()
		return ctx.Err()
	}
	var leader sync.WaitGroup
	t.Cleanup(leader.Wait)
	leader.Go(func() {
		once := gocron.OneTimeJob(gocron.OneTimeJobStartImmediately())
		if err := leadScheduler(t.Context(), locker, once, task); err != nil {
			t.Errorf("the leader ended with %v, want nil", err)
		}
	})
	select {
	case ctx := <-started:
		return ctx
	case <-time.After(time.Minute):
		t.Fatal("the task has not started")
		return nil
	}
}

// database is a migrated database with a strict handle.
type database struct {
	bare   *sql.DB
	strict *sql.DB
	store  fencedstore.Claimer
}

func newPostgres(t *testing.T) database {
	t.Helper()
	server := testenv.SharedPostgres(t)
	url := server.DirectURL(testdb.New(t, server))
	bare, err := sql.Open("pgx", url)
	must(t, err)
	t.Cleanup(func() { _ = bare.Close() })
	strict, err := postgres.OpenSQL("pgx", url, &postgres.ConnectorOptions{Strict: true})
	must(t, err)
	t.Cleanup(func() { _ = strict.Close() })
	store, err := postgres.NewSQL(strict, nil)
	must(t, err)
	return database{bare: bare, strict: strict, store: store}
}

func newMySQL(t *testing.T) database {
	t.Helper()
	dsn := testenv.MySQLDatabase(t)
	bare, err := sql.Open("mysql", dsn)
	must(t, err)
	t.Cleanup(func() { _ = bare.Close() })
	_, err = migrate.Up(t.Context(), bare)
	must(t, err)
	strict, err := mysql.OpenSQL("mysql", dsn, &mysql.ConnectorOptions{Strict: true})
	must(t, err)
	t.Cleanup(func() { _ = strict.Close() })
	store, err := mysql.NewSQL(strict, nil)
	must(t, err)
	return database{bare: bare, strict: strict, store: store}
}

func TestGocronTaskOfAnOvertakenLeaderIsRefused(t *testing.T) {
	t.Parallel()
	for name, newDatabase := range map[string]func(*testing.T) database{"Postgres": newPostgres, "MySQL": newMySQL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := newDatabase(t)
			_, err := db.bare.ExecContext(t.Context(), "CREATE TABLE tick (n int PRIMARY KEY)")
			must(t, err)
			ctx := startLeader(t, newLocker(t, newRedis(t), &fencedlock.Options{Stores: []fencedstore.Claimer{db.store}}))
			_, err = db.strict.ExecContext(ctx, "INSERT INTO tick VALUES (1)")
			must(t, err)

			successor, err := fencedstore.FromContext(ctx)
			must(t, err)
			successor.ID++
			successor.Holder = fencedstore.NewHolder()
			must(t, db.store.Claim(t.Context(), successor))

			_, err = db.strict.ExecContext(ctx, "INSERT INTO tick VALUES (2)")
			if !errors.Is(err, fencedstore.ErrStale) {
				t.Errorf("got %v, want ErrStale", err)
			}
			var last int
			must(t, db.bare.QueryRowContext(t.Context(), "SELECT max(n) FROM tick").Scan(&last))
			if last != 1 {
				t.Errorf("the last tick is %d, want 1", last)
			}
		})
	}
}

func TestGocronRunsOfASlowTaskDoNotOverlap(t *testing.T) {
	t.Parallel()
	const interval = 10 * time.Millisecond
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	var runs, counter atomic.Int64
	err := leadScheduler(ctx, locktest.Start(t).Locker(t, nil), gocron.DurationJob(interval), func(context.Context) error {
		read := counter.Load()
		<-time.After(3 * interval)
		counter.Store(read + 1)
		if runs.Add(1) == 10 {
			stop()
		}
		return nil
	})
	must(t, err)
	if runs.Load() < 10 || counter.Load() != runs.Load() {
		t.Errorf("%d runs have counted to %d, want at least 10 runs and no lost update", runs.Load(), counter.Load())
	}
}

// A run that waits for a silent server keeps all later runs from starting, while its leader keeps
// the lock. Only the run's deadline ends that wait.
func TestGocronGivesEachRunItsOwnDeadline(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context()) // has no deadline that the runs could inherit
	defer time.AfterFunc(time.Minute, stop).Stop()
	var deadlines []time.Time
	err := leadScheduler(ctx, locktest.Start(t).Locker(t, nil), gocron.DurationJob(10*time.Millisecond), func(ctx context.Context) error {
		deadline, _ := ctx.Deadline()
		deadlines = append(deadlines, deadline)
		if len(deadlines) == 2 {
			stop()
		}
		return nil
	})
	must(t, err)
	if len(deadlines) < 2 || deadlines[0].IsZero() || !deadlines[1].After(deadlines[0]) {
		t.Errorf("got the deadlines %v, want a later one for each run", deadlines)
	}
}

// gocron's Shutdown fails after it has waited 10 s for the task.
func TestGocronLeaderOutlastsATaskThatIgnoresItsSpentTerm(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	var runs atomic.Int64
	err := leadScheduler(ctx, locktest.Start(t).Locker(t, nil), gocron.DurationJob(10*time.Millisecond), func(term context.Context) error {
		if runs.Add(1) > 1 {
			stop()
			return nil
		}
		err := fencedstore.ReportWrite(term, &fencedstore.UnknownOutcomeError{Op: "write"})
		<-ctx.Done()
		return err
	})
	if err != nil || runs.Load() < 2 {
		t.Errorf("got %v after %d runs, want nil after a run in a second term", err, runs.Load())
	}
}
