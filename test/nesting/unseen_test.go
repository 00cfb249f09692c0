package nesting_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// These tests send SQL behind the driver wrapper's back, such as a ROLLBACK TO on the raw
// connection. Such SQL can undo a fence check. A stale write must still never commit.

func TestFenceIsRefusedAfterACommitWhoseRowsAreOpen(t *testing.T) {
	forEach(t, []string{"pgx", "postgres", "pg", "mysql"}, func(t *testing.T, s *site) {
		t.Helper()
		s.want(t, "the write", fencedstore.ErrInvalidArgument, func(id int64) error {
			return inSQLTx(context.WithoutCancel(t.Context()), s.db, sql.LevelDefault, func(ctx context.Context, tx *sql.Tx) error {
				rows, err := tx.QueryContext(ctx, "commit")
				check(t, errors.Join(err, rows.Err()))
				defer func() { _ = rows.Close() }()
				return s.lock(ctx, s.store, func(ctx context.Context, f fencedstore.Fence) error {
					_, _ = tx.ExecContext(ctx, read)
					overtake(t, s.otherPool, f)
					return errorOf(tx.ExecContext(ctx, insert(id)))
				})
			})
		})
	})
}

func TestFenceIsRefusedAfterABeginWhoseRowsAreOpen(t *testing.T) {
	forEach(t, []string{"pgx", "postgres", "pg", "mysql"}, func(t *testing.T, s *site) {
		t.Helper()
		ctx := context.WithoutCancel(t.Context())
		conn := closeLater(t, must(s.db.Conn(ctx))(t))
		rows, err := conn.QueryContext(ctx, "begin")
		check(t, errors.Join(err, rows.Err()))
		defer func() { _ = rows.Close() }()
		s.want(t, "the write", fencedstore.ErrInvalidArgument, func(id int64) error {
			return s.lock(ctx, s.store, func(ctx context.Context, _ fencedstore.Fence) error {
				return errorOf(conn.ExecContext(ctx, insert(id)))
			})
		})
	})
}

// writeAfterUnseenRollback returns a transaction body whose commit must fail as stale. The body
// uses unseen() to undo its fence check with a ROLLBACK TO that bypasses the wrapper. It then
// writes again, and a newer holder claims the lock.
func (s *site) writeAfterUnseenRollback(t *testing.T, id int64, unseen func(query string) error) body {
	t.Helper()
	return func(ctx context.Context, tx openTx) error {
		check(t, tx.exec(ctx, "SAVEPOINT a"))
		var fence fencedstore.Fence
		check(t, s.lock(ctx, s.store, func(ctx context.Context, f fencedstore.Fence) error {
			fence = f
			check(t, tx.exec(ctx, insert(id)))
			check(t, unseen("ROLLBACK TO a"))
			check(t, tx.exec(ctx, insert(id)))
			check(t, tx.exec(ctx, "SAVEPOINT b"))
			return tx.exec(ctx, "ROLLBACK TO b")
		}))
		overtake(t, s.store, fence)
		return nil
	}
}

type rewriteAs string

func (r rewriteAs) RewriteQuery(context.Context, *pgx.Conn, string, []any) (string, []any, error) {
	return string(r), nil, nil
}

func TestReleasedLockStillGuardsARepoAfterUnseenSQL(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	ctx := t.Context()
	config := must(pgxpool.ParseConfig(s.url))(t)
	config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		return errorOf(conn.Prepare(ctx, "undo", "ROLLBACK TO a"))
	}
	pool := must(pgxpool.NewWithConfig(ctx, config))(t)
	t.Cleanup(pool.Close)
	s.usePgx(t, pool)
	repo := s.pgx.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})
	for name, send := range map[string]func(tx pgx.Tx, query string) error{
		"Conn":            func(tx pgx.Tx, query string) error { return errorOf(tx.Conn().Exec(ctx, query)) },
		"a rewriter":      func(tx pgx.Tx, query string) error { return errorOf(tx.Exec(ctx, read, rewriteAs(query))) },
		"a prepared name": func(tx pgx.Tx, _ string) error { return errorOf(tx.Exec(ctx, "undo")) },
	} {
		s.want(t, name, fencedstore.ErrStale, func(id int64) error {
			return pgx.BeginFunc(ctx, repo, func(tx pgx.Tx) error {
				return s.writeAfterUnseenRollback(t, id, func(query string) error { return send(tx, query) }).onPgx(ctx, tx)
			})
		})
	}
}

func TestReleasedLockStillGuardsAHandleAfterUnseenSQL(t *testing.T) {
	forEach(t, []string{"pgx", "postgres", "pg", "mysql"}, func(t *testing.T, s *site) {
		t.Helper()
		ctx := t.Context()
		conn := closeLater(t, must(s.db.Conn(ctx))(t))
		unseen := func(query string) error {
			return conn.Raw(func(raw any) error {
				wrapper, _ := raw.(interface{ Unwrap() driver.Conn })
				below, _ := wrapper.Unwrap().(driver.ExecerContext)
				return errorOf(below.ExecContext(ctx, query, nil))
			})
		}
		s.want(t, "the commit", fencedstore.ErrStale, func(id int64) error {
			tx := must(conn.BeginTx(ctx, nil))(t)
			check(t, s.writeAfterUnseenRollback(t, id, unseen).onSQL(ctx, tx))
			return tx.Commit()
		})
	})
}

// A nested transaction writes under a lock, and is rolled back. The write is gone, so the outer
// transaction must commit even if that lock becomes stale.
func TestLockOfARolledBackNestedTransactionIsLetGoAfterUnseenSQL(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	ctx := t.Context()
	s.want(t, "the batch", nil, func(id int64) error {
		return pgx.BeginFunc(ctx, s.pgx.RepoWith(&postgres.RepoOptions{AllowUnfenced: true}), func(tx pgx.Tx) error {
			// tx.Conn lets SQL bypass the wrapper, but the wrapper must still trust item.Rollback.
			_ = tx.Conn().TypeMap()
			item := must(tx.Begin(ctx))(t)
			var fence fencedstore.Fence
			check(t, s.lock(ctx, s.store, func(ctx context.Context, f fencedstore.Fence) error {
				fence = f
				return errorOf(item.Exec(ctx, insert(id)))
			}))
			check(t, item.Rollback(ctx))
			overtake(t, s.store, fence)
			return errorOf(tx.Exec(ctx, insert(id)))
		})
	})
}

func TestLockThatOutlastsItsNestedTransactionStillGuardsUnseenSQL(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	s.want(t, "the commit", fencedstore.ErrStale, func(id int64) error {
		return pgx.BeginFunc(t.Context(), s.pgx.RepoWith(&postgres.RepoOptions{AllowUnfenced: true}), func(tx pgx.Tx) error {
			item := must(tx.Begin(t.Context()))(t)
			return s.lock(t.Context(), s.store, func(ctx context.Context, f fencedstore.Fence) error {
				must(item.Exec(ctx, insert(id)))(t)
				check(t, item.Rollback(ctx))
				overtake(t, s.store, f)
				return errorOf(tx.Conn().Exec(ctx, insert(id)))
			})
		})
	})
}

// dropResentGuard writes in tx under a lock, and releases the lock. It then rolls back to a
// savepoint, so that tx no longer blocks newer claims on that lock.
//
// The returned context still carries the lock.
func (s *site) dropResentGuard(ctx context.Context, t *testing.T, tx pgx.Tx, id int64) (locked context.Context, fence fencedstore.Fence) {
	t.Helper()
	must(tx.Exec(ctx, "SAVEPOINT a"))(t)
	lock := must(s.locker.Acquire(ctx, newName(), listing(s.store)))(t)
	locked, cancel := lock.Context(ctx)
	defer cancel()
	must(tx.Exec(locked, read))(t)
	must(tx.Conn().Exec(locked, "ROLLBACK TO a"))(t)
	must(tx.Exec(locked, insert(id)))(t)
	check(t, lock.Release(ctx))
	// Roll back twice, because the wrapper blocks claims again after the first rollback.
	for _, query := range []string{"SAVEPOINT b", "ROLLBACK TO b", read, "ROLLBACK TO b"} {
		must(tx.Exec(ctx, query))(t)
	}
	return context.WithoutCancel(locked), lock.Fence()
}

func TestGuardThatIsNoLongerResentIsStillChecked(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	ctx := t.Context()
	repo := s.pgx.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})
	want := func(what string, want error, fn func(tx pgx.Tx, id int64) error) {
		s.want(t, what, want, func(id int64) error {
			return pgx.BeginFunc(ctx, repo, func(tx pgx.Tx) error { return fn(tx, id) })
		})
	}
	want("without a successor", nil, func(tx pgx.Tx, id int64) error {
		s.dropResentGuard(ctx, t, tx, id)
		return nil
	})
	want("at the commit", fencedstore.ErrStale, func(tx pgx.Tx, id int64) error {
		_, fence := s.dropResentGuard(ctx, t, tx, id)
		overtake(t, s.store, fence)
		return errorOf(tx.Exec(ctx, read))
	})
	want("under its own context", fencedstore.ErrStale, func(tx pgx.Tx, id int64) error {
		locked, fence := s.dropResentGuard(ctx, t, tx, id)
		overtake(t, s.store, fence)
		_, err := tx.Exec(locked, read)
		if !errors.Is(err, fencedstore.ErrStale) {
			t.Errorf("the statement: got %v, want ErrStale", err)
		}
		return err
	})
	want("after the rollback of all its writes", nil, func(tx pgx.Tx, id int64) error {
		nested := must(tx.Begin(ctx))(t)
		_, fence := s.dropResentGuard(ctx, t, nested, id)
		must(nested.Exec(ctx, read))(t)
		check(t, nested.Rollback(ctx))
		overtake(t, s.store, fence)
		return errorOf(tx.Exec(ctx, insert(id)))
	})
}

// A transaction writes under three locks, and undoes each write with ROLLBACK TO. Its commit still
// checks all three locks, so a newer claim on the first lock must stay blocked until then.
func TestResentGuardOutlastsTheRollbacksOfLaterItems(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	ctx := t.Context()
	impatient := must(postgres.New(openPool(t, s.url), &postgres.Options{LockTimeout: time.Millisecond}))(t)
	s.want(t, "the batch", nil, func(id int64) error {
		return pgx.BeginFunc(ctx, s.pgx.RepoWith(&postgres.RepoOptions{AllowUnfenced: true}), func(tx pgx.Tx) error {
			// After a call of tx.Conn, the commit checks even the locks of undone writes.
			_ = tx.Conn()
			var successors []fencedstore.Fence
			for range 3 {
				must(tx.Exec(ctx, "SAVEPOINT item"))(t)
				check(t, s.lock(ctx, s.store, func(ctx context.Context, f fencedstore.Fence) error {
					successors = append(successors, fencedstore.Fence{Resource: f.Resource, ID: f.ID + 1, Holder: "successor"})
					return errorOf(tx.Exec(ctx, insert(id)))
				}))
				must(tx.Exec(ctx, "ROLLBACK TO item"))(t)
			}
			if err := impatient.Claim(ctx, successors[0]); !errors.Is(err, postgres.ErrBusy) {
				t.Errorf("the successor's claim: got %v, want ErrBusy", err)
			}
			return errorOf(tx.Exec(ctx, insert(id)))
		})
	})
}
