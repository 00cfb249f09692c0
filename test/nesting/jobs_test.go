package nesting_test

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// These tests cover RunOnce and Queue. table_test.go runs their transactions under all kinds of lock.

// jobCalls returns RunOnce and Finish on db. Each call runs fn in its transaction.
func (s *site) jobCalls(t *testing.T, db postgres.DB) map[string]func(context.Context, func(pgx.Tx) error) error {
	t.Helper()
	queue := must(postgres.NewQueue(db, pgx.Identifier{"job"}, nil))(t)
	return map[string]func(context.Context, func(pgx.Tx) error) error{
		"RunOnce": func(ctx context.Context, fn func(pgx.Tx) error) error {
			return errorOf(postgres.RunOnce(ctx, db, newName(), fn))
		},
		"Finish": func(ctx context.Context, fn func(pgx.Tx) error) error { return queue.Finish(ctx, s.newJob(t), fn) },
	}
}

// newJob inserts a job that was taken once, and is due again.
func (s *site) newJob(t *testing.T) postgres.Job {
	t.Helper()
	job := postgres.Job{ID: lastID.Add(1), Attempt: 1}
	s.exec(t, fmt.Sprintf("INSERT INTO job (id, attempt, due) VALUES (%d, %d, now())", job.ID, job.Attempt))
	return job
}

func (s *site) jobRows(t *testing.T) (rows string) {
	t.Helper()
	check(t, s.admin.QueryRowContext(t.Context(), "SELECT array_agg(job ORDER BY id)::text FROM job").Scan(&rows))
	return rows
}

func TestStaleHolderChangesNoJob(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	pool := openPool(t, s.url)
	repo := s.pgx.RepoWith(nil)
	for _, db := range []postgres.DB{pool, struct{ postgres.DB }{pool}, repo, struct{ postgres.DB }{repo}} {
		queue := must(postgres.NewQueue(db, pgx.Identifier{"job"}, nil))(t)
		for name, call := range map[string]func(context.Context, postgres.Job) error{
			"Take":     func(ctx context.Context, _ postgres.Job) error { return errorOf(queue.Take(ctx, 1, time.Hour)) },
			"Postpone": func(ctx context.Context, job postgres.Job) error { return queue.Postpone(ctx, job, time.Hour) },
			"Finish":   func(ctx context.Context, job postgres.Job) error { return queue.Finish(ctx, job, nil) },
		} {
			check(t, s.lock(t.Context(), s.store, func(ctx context.Context, f fencedstore.Fence) error {
				check(t, call(ctx, s.newJob(t)))

				overtake(t, s.store, f)
				job := s.newJob(t)
				before := s.jobRows(t)
				err := call(ctx, job)
				if stale, ok := errors.AsType[*fencedstore.StaleError](err); !ok || stale.Fence != f {
					t.Errorf("%s on a %T: got %v, want a StaleError for the lock's fence", name, db, err)
				}
				if after := s.jobRows(t); after != before {
					t.Errorf("%s on a %T: changed the jobs from %s to %s", name, db, before, after)
				}
				return nil
			}))
		}
	}
}

func TestRefusedJobIsObservedOnceAndDoesNotRun(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	pool := openPool(t, s.url)
	for name, call := range s.jobCalls(t, pool) {
		check(t, s.lock(t.Context(), s.store, func(ctx context.Context, f fencedstore.Fence) error {
			observed := 0
			defer fencedstore.Observe(fencedstore.Observer{WriteRefused: func(_ context.Context, refused fencedstore.Fence, _ error) {
				if refused == f {
					observed++
				}
			}})()
			overtake(t, s.store, f)
			err := call(ctx, func(pgx.Tx) error { return errors.New("the function has run") })
			if !errors.Is(err, fencedstore.ErrStale) || observed != 1 {
				t.Errorf("%s: got %v, observed %d times; want ErrStale, observed once", name, err, observed)
			}
			return nil
		}))
	}
}

func TestLockTakenInsideAJobOnABarePoolGuardsIt(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	for _, c := range []struct {
		level     string
		store     fencedstore.Claimer
		overtaken bool
		want      error
	}{
		{"read committed", s.store, false, nil},
		{"read committed", s.store, true, fencedstore.ErrStale},
		{"read committed", s.otherDatabase, true, nil},
		{"repeatable read", s.store, false, fencedstore.ErrInvalidArgument}, // the snapshot hides the claim
		{"repeatable read", s.otherDatabase, true, nil},
	} {
		pool := openPool(t, s.url+"&default_transaction_isolation="+url.PathEscape(c.level))
		for name, call := range s.jobCalls(t, pool) {
			s.want(t, fmt.Sprintf("%s at %s, overtaken: %t", name, c.level, c.overtaken), c.want, func(id int64) error {
				return call(t.Context(), func(tx pgx.Tx) error {
					return s.lock(t.Context(), c.store, func(ctx context.Context, f fencedstore.Fence) error {
						if c.overtaken {
							overtake(t, c.store, f)
						}
						return errorOf(tx.Exec(ctx, insert(id)))
					})
				})
			})
		}
	}
}

// A guarded transaction is normally restarted for a leading LOCK TABLE. In a job, that would undo
// the record of the job.
func TestTableLockInAGuardedJobKeepsTheKey(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	pool := openPool(t, s.url+"&default_transaction_isolation=serializable")
	check(t, s.lock(t.Context(), s.store, func(ctx context.Context, _ fencedstore.Fence) error {
		for _, want := range []bool{true, false} {
			ran, err := postgres.RunOnce(ctx, pool, "key", func(tx pgx.Tx) error { return errorOf(tx.Exec(ctx, "LOCK TABLE entry")) })
			if ran != want || err != nil {
				t.Errorf("got ran = %t, %v; want %t", ran, err, want)
			}
		}
		return nil
	}))
}

func TestQueueNeedsNoSchemaUnderALockOfAnotherStore(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	s.exec(t, "DROP SCHEMA fencedstore CASCADE")
	queue := must(postgres.NewQueue(openPool(t, s.url), pgx.Identifier{"job"}, nil))(t)
	for _, source := range sources {
		for _, store := range []fencedstore.Claimer{memstore.New(), s.otherDatabase} {
			s.newJob(t)
			s.want(t, fmt.Sprintf("%s with a %T", source.name, store), nil, func(id int64) error {
				return source.hold(s, t.Context(), store, func(ctx context.Context, _ fencedstore.Fence) error {
					job := must(queue.Take(ctx, 1, time.Hour))(t)[0]
					check(t, queue.Postpone(ctx, job, time.Hour))
					return queue.Finish(ctx, job, func(tx pgx.Tx) error { return errorOf(tx.Exec(ctx, insert(id))) })
				})
			})
		}
	}
}

func TestJobNeedsTheRightToGuardOnlyUnderALockThatMayBeHere(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	role, login := s.newRole(t, "")
	s.exec(t, fmt.Sprintf("GRANT USAGE ON SCHEMA fencedstore TO %[1]s; GRANT EXECUTE ON FUNCTION fencedstore.once TO %[1]s; GRANT ALL ON job TO %[1]s", role))
	for name, call := range s.jobCalls(t, openPool(t, login)) {
		for store, want := range map[fencedstore.Claimer]error{memstore.New(): nil, s.store: postgres.ErrRights} {
			s.want(t, fmt.Sprintf("%s with a %T", name, store), want, func(id int64) error {
				return s.lock(t.Context(), store, func(ctx context.Context, _ fencedstore.Fence) error {
					return call(ctx, func(tx pgx.Tx) error { return errorOf(tx.Exec(ctx, insert(id))) })
				})
			})
		}
	}
}
