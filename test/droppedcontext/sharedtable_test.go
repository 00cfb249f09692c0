package droppedcontext_test

import (
	"context"
	"errors"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// mistakes returns jobs that each bypass the fence check in a different way.
func (s *service) mistakes() map[string]func(context.Context) error {
	jobs := map[string]func(context.Context) error{
		"ignored-context": func(ctx context.Context) error { return s.write(fencedstore.WithoutFences(ctx)) },
		"bare-handle":     func(ctx context.Context) error { return exec(ctx, s.bare, writeHash) },
	}
	if s.pool != nil {
		jobs["bare-pool"] = func(ctx context.Context) error {
			_, err := s.pool.Exec(ctx, writeHash)
			return err
		}
	}
	return jobs
}

func sqlState(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	if e, ok := errors.AsType[*mysqldriver.MySQLError](err); ok {
		return string(e.SQLState[:])
	}
	return ""
}

func TestTableThatATestProtectsCatchesEveryDroppedContext(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *service) {
		t.Helper()
		jobs := s.mistakes()
		jobs["one write"] = func(ctx context.Context) error {
			return errors.Join(s.read(ctx), s.writeOnAGoroutine(t.Context()))
		}
		t.Run("job", func(t *testing.T) {
			s.protect(t, s.db)
			for name, job := range jobs {
				if err := s.do(t.Context(), "rehash", job); sqlState(err) != "ZF004" {
					t.Errorf("%s under Do: got %v, want SQLSTATE ZF004", name, err)
				}
				if err := job(lockContext(t, s.store, "rehash")); sqlState(err) != "ZF004" {
					t.Errorf("%s under lockContext: got %v, want SQLSTATE ZF004", name, err)
				}
			}
			s.wantHash(t, "old")
			want(t, s.write(t.Context()), fencedstore.ErrNoFence)
			want(t, s.do(t.Context(), "rehash", s.write), nil)
			want(t, s.write(lockContext(t, s.store, "rehash")), nil)
			s.wantHash(t, "rehashed")
		})
		want(t, exec(t.Context(), s.db, "UPDATE users SET hash = 'handler'"), nil)
		s.wantHash(t, "handler")
	})
}

func TestStrictHandleRefusesOnlyTheJobsDroppedContext(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *service) {
		t.Helper()
		want(t, s.do(t.Context(), "rehash", func(context.Context) error { return exec(t.Context(), s.strict, writeHash) }), fencedstore.ErrNoFence)
		s.wantHash(t, "old")
		want(t, s.do(t.Context(), "rehash", func(ctx context.Context) error { return exec(ctx, s.strict, writeHash) }), nil)
		want(t, exec(t.Context(), s.db, "UPDATE users SET hash = 'handler'"), nil)
		s.wantHash(t, "handler")
		s.wantNoWarning(t)
	})
}

func TestOnlyAConditionKeepsAHolderFromOverwritingAHandler(t *testing.T) {
	t.Parallel()
	s := newPostgresService(t)
	conditional := func(ctx context.Context) error { return replaceHash(ctx, s.db, 1, "old", "rehashed") }
	for result, write := range map[string]func(context.Context) error{"rehashed": s.write, "handler": conditional} {
		want(t, s.do(t.Context(), "rehash", func(ctx context.Context) error {
			want(t, exec(fencedstore.WithoutFences(ctx), s.db, "UPDATE users SET hash = 'handler'"), nil)
			return write(ctx)
		}), nil)
		s.wantHash(t, result)
	}
}

func TestCorrectedJobRefusesAPausedHolder(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *service) {
		t.Helper()
		paused := must(s.locker.Acquire(t.Context(), "rehash", nil))(t)
		ctx, cancel := paused.Context(t.Context())
		defer cancel()
		status := must(s.locker.Inspect(ctx, "rehash"))(t)
		want(t, s.locker.ForceRelease(t.Context(), "rehash", status.FenceID), nil)
		want(t, s.do(t.Context(), "rehash", s.read), nil)

		want(t, s.write(context.WithoutCancel(ctx)), fencedstore.ErrStale)
		want(t, paused.Release(t.Context()), fencedlock.ErrLost)
		s.wantHash(t, "old")
		s.wantNoWarning(t)
	})
}
