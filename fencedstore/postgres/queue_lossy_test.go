package postgres_test

import (
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgtest"
)

func TestFinishWhoseAnswerIsLostIsUnknownAndIsNotDoneTwice(t *testing.T) {
	t.Parallel()
	_, pool := pgtest.SetUpQueue(t, 1)
	k := pgtest.OpenLossy(t, pool.Config().ConnString())
	q := pgtest.NewQueue(t, k.Pool, nil)
	j := pgtest.TakeJob(t, q, time.Hour)
	finish := func() error {
		return q.Finish(t.Context(), j, func(tx pgx.Tx) error {
			err := count(t.Context(), tx, j)
			k.LoseReply()
			return err
		})
	}
	var unknown *fencedstore.UnknownOutcomeError
	if err := finish(); !errors.As(err, &unknown) || unknown.Op != "finish" || unknown.Fence.Resource != "jobs/1" {
		t.Fatalf("got %v, want an unknown outcome", err)
	}
	if err := finish(); err != nil {
		t.Errorf("again: %v", err)
	}
	if _, most, done := runs(t, pool); most != 1 || done != 1 {
		t.Errorf("the work was done %d times, %d finished", most, done)
	}
}

func TestTakeWhoseAnswerIsLostIsUnknownAndTheJobComesAgain(t *testing.T) {
	t.Parallel()
	_, pool := pgtest.SetUpQueue(t, 1)
	k := pgtest.OpenLossy(t, pool.Config().ConnString())
	q := pgtest.NewQueue(t, k.Pool, nil)
	if _, err := q.Take(t.Context(), 1, time.Hour); err != nil { // the connection learns the statement
		t.Fatal(err)
	}
	pgtest.Exec(t, pool, "update jobs set due = now()")
	k.LoseReply()
	if jobs, err := q.Take(t.Context(), 1, time.Millisecond); !errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Fatalf("got %v, %v, want an unknown outcome", jobs, err)
	}
	if j := pgtest.TakeJob(t, q, time.Hour); j.Attempt != 3 {
		t.Errorf("taken again as %v, want the third attempt", j)
	}
}

// Nothing of the schema is needed, only the table.
func TestRightsOfAQueue(t *testing.T) {
	t.Parallel()
	_, admin := pgtest.SetUpQueue(t, 1)
	pool := pgtest.AppRole(t, admin, "worker")
	q := pgtest.NewQueue(t, pool, nil)
	if _, err := q.Take(t.Context(), 1, time.Hour); !pgtest.HasSQLState(err, "42501") {
		t.Errorf("without rights: %v", err)
	}
	pgtest.Exec(t, admin, "grant select, update on jobs to "+pgx.Identifier{pool.Config().ConnConfig.User}.Sanitize())
	j := pgtest.TakeJob(t, q, time.Hour)
	for _, err := range []error{
		q.Postpone(t.Context(), j, time.Hour),
		q.Finish(t.Context(), j, func(tx pgx.Tx) error { return count(t.Context(), tx, j) }),
	} {
		if err != nil {
			t.Error(err)
		}
	}
}
