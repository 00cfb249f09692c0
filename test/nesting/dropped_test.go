package nesting_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// lenientCalls returns the calls that take their fences from the context, and also run without one.
func (s *site) lenientCalls(t *testing.T) []call {
	t.Helper()
	calls := []call{s.transactions[0].at(sql.LevelReadCommitted)}
	if s.db != nil {
		return append(calls, sqlCalls(s.db)...)
	}
	repo := s.pgx.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})
	copyInTx := call{"Tx.CopyFrom", fromContext, func(ctx context.Context, _ fencedstore.Fence, id int64) error {
		return pgx.BeginTxFunc(ctx, repo, pgx.TxOptions{}, func(tx pgx.Tx) error {
			return errorOf(tx.CopyFrom(ctx, pgx.Identifier{"entry"}, []string{"id"}, pgx.CopyFromRows([][]any{{id}})))
		})
	}}
	return slices.Concat(calls, repoCalls(repo), []call{copyInTx})
}

// execLeniently runs query outside a transaction, on a handle that needs no fence.
func (s *site) execLeniently(ctx context.Context, query string) error {
	if s.db != nil {
		return errorOf(s.db.ExecContext(ctx, query))
	}
	return errorOf(s.pgx.RepoWith(&postgres.RepoOptions{AllowUnfenced: true}).Exec(ctx, query))
}

func (s *site) inJob(t *testing.T, job func(ctx context.Context, f fencedstore.Fence)) {
	t.Helper()
	check(t, s.locker.Do(t.Context(), newName(), listing(s.store), func(ctx context.Context, f fencedstore.Fence) error {
		job(ctx, f)
		return nil
	}))
}

func inGoroutine(fn func() error) error {
	result := make(chan error)
	go func() { result <- fn() }()
	return <-result
}

func atDepth(frames int, fn func() error) error {
	if frames == 0 {
		return fn()
	}
	return atDepth(frames-1, fn)
}

func TestWriteThatDropsTheContextIsRefused(t *testing.T) {
	forEach(t, sqlClients, func(t *testing.T, s *site) {
		t.Helper()
		outer := t.Context()
		for _, c := range s.lenientCalls(t) {
			s.inJob(t, func(ctx context.Context, f fencedstore.Fence) {
				s.want(t, c.name+" with the lock's context", nil, func(id int64) error { return c.write(ctx, f, id) })
				s.want(t, c.name+" with an outer context", fencedstore.ErrNoFence, func(id int64) error { return c.write(outer, f, id) })
				s.want(t, c.name+" in a deep call", fencedstore.ErrNoFence, func(id int64) error {
					return atDepth(300, func() error { return c.write(outer, f, id) })
				})
				s.want(t, c.name+" with WithoutFences", nil, func(id int64) error { return c.write(fencedstore.WithoutFences(ctx), f, id) })
				s.want(t, c.name+" on another goroutine", nil, func(id int64) error {
					return inGoroutine(func() error { return c.write(outer, f, id) })
				})
			})
			s.want(t, c.name+" after the job", nil, func(id int64) error { return c.write(outer, fencedstore.Fence{}, id) })
		}
	})
}

func TestOnlyStatementsThatMayWriteNeedTheContext(t *testing.T) {
	forEach(t, sqlClients, func(t *testing.T, s *site) {
		t.Helper()
		writes := []string{
			"TRUNCATE setting", "CALL any_procedure()", "CREATE TABLE other (id int)", "DROP TABLE setting",
			"/* comment */ delete from setting", "WITH old AS (SELECT 1 AS id) DELETE FROM setting WHERE id IN (SELECT id FROM old)",
		}
		reads := []string{
			read, "WITH t AS (SELECT id FROM setting) SELECT 'update' FROM t", "SELECT id FROM setting FOR UPDATE",
			"EXPLAIN " + read, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
		}
		s.inJob(t, func(context.Context, fencedstore.Fence) {
			for _, query := range writes {
				if err := s.execLeniently(t.Context(), query); !errors.Is(err, fencedstore.ErrNoFence) {
					t.Errorf("%s: got %v, want ErrNoFence", query, err)
				}
			}
			for _, query := range reads {
				if err := s.execLeniently(t.Context(), query); err != nil {
					t.Errorf("%s: %v", query, err)
				}
			}
		})
	})
}

func TestStatementInATransactionMayDropTheContext(t *testing.T) {
	forEach(t, sqlClients, func(t *testing.T, s *site) {
		t.Helper()
		outer := t.Context()
		inTx := func(begin context.Context, fn func(tx openTx) error) error {
			return s.transactions[0].run(begin, fencedstore.Fence{}, sql.LevelReadCommitted, func(_ context.Context, tx openTx) error { return fn(tx) })
		}
		s.inJob(t, func(ctx context.Context, _ fencedstore.Fence) {
			for name, begin := range map[string]context.Context{"the lock's context": ctx, "WithoutFences": fencedstore.WithoutFences(ctx)} {
				s.want(t, "begun with "+name, nil, func(id int64) error {
					return inTx(begin, func(tx openTx) error { return tx.exec(outer, insert(id)) })
				})
			}
			s.want(t, "after a guarded read", nil, func(id int64) error {
				return inTx(outer, func(tx openTx) error { return errors.Join(tx.exec(ctx, read), tx.exec(outer, insert(id))) })
			})
			s.want(t, "prepared without the context", nil, func(id int64) error {
				return inTx(outer, func(tx openTx) error { return errors.Join(tx.prepare(outer, insert(id)), tx.exec(ctx, insert(id))) })
			})
			s.want(t, "the rest of a transaction that has ignored a refusal", fencedstore.ErrNoFence, func(id int64) error {
				return inTx(outer, func(tx openTx) error {
					check(t, tx.exec(fencedstore.WithoutFences(ctx), insert(id)))
					_ = tx.exec(outer, "DELETE FROM setting")
					return nil
				})
			})
		})
	})
}

func TestFenceAsAnArgumentNeedsNoContext(t *testing.T) {
	forEach(t, postgresClients, func(t *testing.T, s *site) {
		t.Helper()
		calls := slices.DeleteFunc(slices.Clone(s.calls), func(c call) bool { return c.style != asArgument })
		if s.db != nil {
			calls = append(calls, guardSQL(s.db))
		} else {
			calls = append(calls, guardOn(s.pgx.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})))
		}
		s.inJob(t, func(_ context.Context, f fencedstore.Fence) {
			for _, c := range calls {
				s.want(t, c.name, nil, func(id int64) error { return c.write(t.Context(), f, id) })
			}
		})
	})
}

func TestLockWithoutAnSQLStoreRefusesNoWrite(t *testing.T) {
	forEach(t, []string{"mysql", "pgxpool"}, func(t *testing.T, s *site) {
		t.Helper()
		s.want(t, "a write", nil, func(id int64) error {
			return s.locker.Do(t.Context(), newName(), nil, func(context.Context, fencedstore.Fence) error {
				return s.execLeniently(t.Context(), insert(id))
			})
		})
	})
}

// functionsUnderAFence returns the calls that run a job with a fence that was claimed at s.store.
func (s *site) functionsUnderAFence(t *testing.T) map[string]func(job func() error) error {
	t.Helper()
	ctx := t.Context()
	opts := listing(s.store)
	one := func(job func() error) func(context.Context, fencedstore.Fence) error {
		return func(context.Context, fencedstore.Fence) error { return job() }
	}
	return map[string]func(func() error) error{
		"TryDo": func(job func() error) error { return s.locker.TryDo(ctx, newName(), opts, one(job)) },
		"DoAny": func(job func() error) error { return s.locker.DoAny(ctx, []string{newName()}, opts, one(job)) },
		"DoMany": func(job func() error) error {
			return s.locker.DoMany(ctx, []string{newName(), newName()}, opts, func(context.Context, []fencedstore.Fence) error { return job() })
		},
		"Elect": func(job func() error) error { return s.locker.Elect(ctx, newName(), opts, one(job)) },
		"DoTx": func(job func() error) error {
			if s.pgx == nil {
				store, _ := s.store.(*postgres.SQLStore)
				return fencedlock.DoTx(ctx, s.locker, store, []string{newName()}, opts, func(context.Context, *sql.Tx) error { return job() })
			}
			return fencedlock.DoTx(ctx, s.locker, s.pgx, []string{newName()}, opts, func(context.Context, pgx.Tx) error { return job() })
		},
		"leader.Fencer.Do": func(job func() error) error {
			fencer := must(leader.New(newName(), opts.Stores, nil))(t)
			return fencer.Do(ctx, func(context.Context) (bool, error) { return true, nil }, one(job))
		},
		"httpfence.Require": func(job func() error) error { return s.serveOnce(t, job) },
	}
}

// serveOnce sends a fenced request to a handler that runs job, and returns the result of job.
func (s *site) serveOnce(t *testing.T, job func() error) error {
	t.Helper()
	result := make(chan error, 1)
	handler := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { result <- job() })
	server := httptest.NewServer(httpfence.Require(func(r *http.Request) string { return r.URL.Path[1:] }, handler))
	defer server.Close()
	client := &http.Client{Transport: must(httpfence.NewTransport(server.Client().Transport, server.URL))(t)}
	s.inJob(t, func(ctx context.Context, f fencedstore.Fence) {
		request := must(http.NewRequestWithContext(ctx, http.MethodPost, server.URL+"/"+f.Resource, http.NoBody))(t)
		response, err := client.Do(request)
		check(t, err)
		check(t, response.Body.Close())
	})
	return <-result
}

func TestEveryFunctionUnderAFenceNeedsItsContext(t *testing.T) {
	forEach(t, []string{"pgx", "pgxpool"}, func(t *testing.T, s *site) {
		t.Helper()
		for name, run := range s.functionsUnderAFence(t) {
			s.want(t, name, fencedstore.ErrNoFence, func(id int64) error {
				return run(func() error { return s.execLeniently(t.Context(), insert(id)) })
			})
		}
	})
}

func TestHandleThatIsWrappedTwiceRefusesOnlyADroppedContext(t *testing.T) {
	forEach(t, []string{"pgx", "postgres"}, func(t *testing.T, s *site) {
		t.Helper()
		opener, _ := s.db.Driver().(driver.DriverContext)
		inner := must(opener.OpenConnector(s.url))(t)
		db := closeLater(t, sql.OpenDB(must(postgres.NewConnector(inner, nil))(t)))
		s.inJob(t, func(ctx context.Context, _ fencedstore.Fence) {
			for begin, want := range map[context.Context]error{ctx: nil, t.Context(): fencedstore.ErrNoFence} {
				s.want(t, fmt.Sprint("a transaction, to get ", want), want, func(id int64) error {
					return inSQLTx(begin, db, sql.LevelDefault, func(_ context.Context, tx *sql.Tx) error {
						return errorOf(tx.ExecContext(t.Context(), insert(id)))
					})
				})
			}
		})
	})
}

func TestCopyOfLibpqThatDropsTheContextIsRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t, "postgres")
	s.inJob(t, func(context.Context, fencedstore.Fence) {
		err := inSQLTx(t.Context(), s.db, sql.LevelDefault, func(ctx context.Context, tx *sql.Tx) error {
			return errorOf(tx.PrepareContext(ctx, "COPY entry (id) FROM STDIN"))
		})
		if !errors.Is(err, fencedstore.ErrNoFence) {
			t.Errorf("got %v, want ErrNoFence", err)
		}
	})
}

func TestJobCallThatDropsTheContextIsRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	pool := openPool(t, s.url)
	queue := must(postgres.NewQueue(pool, pgx.Identifier{"job"}, nil))(t)
	job := s.newJob(t)
	before := s.jobRows(t)
	s.inJob(t, func(context.Context, fencedstore.Fence) {
		for name, err := range map[string]error{
			"Take":     errorOf(queue.Take(t.Context(), 1, time.Minute)),
			"Postpone": queue.Postpone(t.Context(), job, time.Minute),
			"Finish":   queue.Finish(t.Context(), job, nil),
			"RunOnce":  errorOf(postgres.RunOnce(t.Context(), pool, newName(), func(pgx.Tx) error { return nil })),
		} {
			if !errors.Is(err, fencedstore.ErrNoFence) {
				t.Errorf("%s: got %v, want ErrNoFence", name, err)
			}
		}
	})
	if after := s.jobRows(t); after != before {
		t.Errorf("the jobs have changed from %s to %s", before, after)
	}
}
