package nesting_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
)

// endSessionAtCommit makes Postgres drop the connection during each commit of a negative entry.
const endSessionAtCommit = `
CREATE FUNCTION end_session() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(9); END';
CREATE CONSTRAINT TRIGGER end_session AFTER INSERT ON entry DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.id < 0) EXECUTE FUNCTION end_session()`

// loseCommits prepares s for lost commits. The next write of the entry that doomed returns has an
// unknown outcome.
func (s *site) loseCommits(t *testing.T) (doomed func() int64) {
	t.Helper()
	if !s.isMySQL {
		s.exec(t, endSessionAtCommit)
		return func() int64 { return -lastID.Add(1) }
	}
	dsn, proxy := testenv.ProxyMySQL(t, s.url)
	s.db = closeLater(t, must(mysql.OpenSQL("mysql", dsn, nil))(t))
	s.calls = sqlCalls(s.db)
	s.transactions = []transaction{sqlBeginTx(s.db)}
	return func() int64 {
		proxy.LoseReply("COMMIT")
		return lastID.Add(1)
	}
}

// attempt is one way in which a lock's function passes its fence to each try of a write.
type attempt func(ctx context.Context, f fencedstore.Fence, c call, id int64) error

func (s *site) attempts() map[string]attempt {
	return map[string]attempt{
		"without cancellation": func(ctx context.Context, f fencedstore.Fence, c call, id int64) error {
			return c.write(context.WithoutCancel(ctx), f, id)
		},
		"without the lock's context": func(ctx context.Context, f fencedstore.Fence, c call, id int64) error {
			ctx = fencedstore.WithoutFences(context.WithoutCancel(ctx))
			if c.style != asArgument {
				ctx = fencedstore.NewContext(ctx, f)
			}
			return c.write(ctx, f, id)
		},
		"under a new inner lock": func(ctx context.Context, _ fencedstore.Fence, c call, id int64) error {
			return s.lock(context.WithoutCancel(ctx), s.store, func(ctx context.Context, inner fencedstore.Fence) error {
				return c.write(ctx, inner, id)
			})
		},
	}
}

func TestRetryAfterAnUnknownOutcomeIsRefused(t *testing.T) {
	forEach(t, sqlClients, func(t *testing.T, s *site) {
		t.Helper()
		doomed := s.loseCommits(t)
		calls := s.calls
		for _, tr := range s.transactions {
			calls = append(calls, tr.at(sql.LevelRepeatableRead)) // the text READ COMMITTED would lose its reply
		}
		for _, c := range calls {
			if c.style == withoutStore { // fenced cannot see the caller's own commit
				continue
			}
			for how, try := range s.attempts() {
				what := c.name + " " + how
				err := s.lock(t.Context(), s.store, func(ctx context.Context, f fencedstore.Fence) error {
					if err := try(ctx, f, c, doomed()); !errors.Is(err, fencedstore.ErrUnknownOutcome) {
						t.Errorf("%s, the first try: got %v, want an unknown outcome", what, err)
					}
					s.want(t, what+", the retry", fencedstore.ErrUnknownOutcome, func(id int64) error { return try(ctx, f, c, id) })
					return nil
				})
				if lost, ok := errors.AsType[*fencedlock.LostError](err); !ok || lost.Reason != fencedlock.Spent {
					t.Errorf("%s: got %v, want a lock that is lost as Spent", what, err)
				}
			}
		}
	})
}

// The transaction may have checked for finished work before the other write's commit.
func TestOpenTransactionCannotCommitWithASpentFence(t *testing.T) {
	forEach(t, sqlClients, func(t *testing.T, s *site) {
		t.Helper()
		for _, tr := range s.transactions {
			s.want(t, tr.name, fencedstore.ErrUnknownOutcome, func(id int64) error {
				return s.lock(t.Context(), s.store, func(ctx context.Context, f fencedstore.Fence) error {
					return tr.run(context.WithoutCancel(ctx), f, sql.LevelReadCommitted, func(ctx context.Context, tx openTx) error {
						err := tx.exec(ctx, insert(id))
						_ = fencedstore.ReportWrite(t.Context(), &fencedstore.UnknownOutcomeError{Op: "write", Fence: f})
						return err
					})
				})
			})
		}
	})
}
