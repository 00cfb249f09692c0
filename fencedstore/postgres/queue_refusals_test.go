package postgres_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgtest"
)

func TestQueueTellsWhatItDoesNotKnow(t *testing.T) {
	t.Parallel()
	q, pool := pgtest.SetUpQueue(t, 2)
	j := pgtest.TakeJob(t, q, time.Hour)
	future, gone := j, j
	future.Attempt, gone.ID = 7, 99
	for want, j := range map[error]postgres.Job{fencedstore.ErrNotClaimed: future, fencedstore.ErrNotFound: gone} {
		if err := q.Finish(t.Context(), j, never(t)); !errors.Is(err, want) {
			t.Errorf("finish: got %v, want %v", err, want)
		}
		if err := q.Postpone(t.Context(), j, 0); !errors.Is(err, want) {
			t.Errorf("postpone: got %v, want %v", err, want)
		}
	}
	if _, err := q.Take(t.Context(), 0, time.Hour); !pgtest.IsArgumentError(err, "n") {
		t.Errorf("none: %v", err)
	}
	if _, err := q.Take(t.Context(), 1, 0); !pgtest.IsArgumentError(err, "lease") {
		t.Errorf("no lease: %v", err)
	}
	if err := q.Postpone(t.Context(), j, -1); !pgtest.IsArgumentError(err, "d") {
		t.Errorf("into the past: %v", err)
	}
	for _, attempt := range []int64{0, -1} {
		j := postgres.Job{ID: j.ID + 1, Attempt: attempt} // nobody took it: the row has attempt 0, too
		if err := q.Finish(t.Context(), j, never(t)); !pgtest.IsArgumentError(err, "j") {
			t.Errorf("finish attempt %d: %v", attempt, err)
		}
		if err := q.Postpone(t.Context(), j, 0); !pgtest.IsArgumentError(err, "j") {
			t.Errorf("postpone attempt %d: %v", attempt, err)
		}
	}
	other, err := postgres.NewQueue(pool, pgx.Identifier{"kv"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := other.Take(t.Context(), 1, time.Hour); !pgtest.HasSQLState(err, "42703") || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("another table: %v, want undefined column", err)
	}
}

// A trigger of the table can leave the row as it was.
func TestJobThatTheDatabaseLeftAsItWasIsNotDone(t *testing.T) {
	t.Parallel()
	q, pool := pgtest.SetUpQueue(t, 1)
	j := pgtest.TakeJob(t, q, time.Hour)
	pgtest.Exec(t, pool, "create function swallow() returns trigger language plpgsql as 'begin return null; end'")
	pgtest.Exec(t, pool, "create trigger swallow before update on jobs for each row execute function swallow()")
	for name, err := range map[string]error{"finish": q.Finish(t.Context(), j, never(t)), "postpone": q.Postpone(t.Context(), j, 0)} {
		if err == nil || errors.Is(err, postgres.ErrJobDone) {
			t.Errorf("%s: got %v, and nothing was done", name, err)
		}
	}
}

// What Take cannot return it must not hand out.
func TestTakeFromATableWithOtherIDsHandsOutNothing(t *testing.T) {
	t.Parallel()
	q, pool := pgtest.SetUpQueue(t, 1)
	pgtest.Exec(t, pool, "alter table jobs alter id drop identity")
	pgtest.Exec(t, pool, "alter table jobs alter id type uuid using gen_random_uuid()")
	if jobs, err := q.Take(t.Context(), 1, time.Hour); err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, %v, want a plain failure", jobs, err)
	}
	var attempts int
	if err := pool.QueryRow(t.Context(), "select sum(attempt) from jobs").Scan(&attempts); err != nil || attempts != 0 {
		t.Errorf("%d jobs were handed out to nobody (%v)", attempts, err)
	}
}

func TestNewQueueRefusesBadArguments(t *testing.T) {
	t.Parallel()
	table := pgx.Identifier{"jobs"}
	_, noDB := postgres.NewQueue(nil, table, nil)
	_, noTable := postgres.NewQueue(pgtest.UnusedDB{TB: t}, nil, nil)
	_, empty := postgres.NewQueue(pgtest.UnusedDB{TB: t}, pgx.Identifier{"public", ""}, nil)
	_, negative := postgres.NewQueue(pgtest.UnusedDB{TB: t}, table, &postgres.QueueOptions{MaxAttempts: -1})
	for name, err := range map[string]error{"db": noDB, "table": errors.Join(noTable, empty), "MaxAttempts": negative} {
		if !pgtest.IsArgumentError(err, name) && name != "table" || err == nil {
			t.Errorf("%s: got %v", name, err)
		}
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(pgtest.ErrCallback)
	q := pgtest.NewQueue(t, pgtest.UnusedDB{TB: t}, nil)
	_, err := q.Take(ctx, 1, time.Hour)
	j := postgres.Job{ID: 1, Attempt: 1}
	for name, err := range map[string]error{"take": err, "finish": q.Finish(ctx, j, nil), "postpone": q.Postpone(ctx, j, 0)} {
		if !errors.Is(err, pgtest.ErrCallback) {
			t.Errorf("%s with an ended context: %v", name, err)
		}
	}
}
