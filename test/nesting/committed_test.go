package nesting_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/spent"
)

var errStopped = errors.New("the function was stopped")

// loseAfter runs fn under a lock, and then fails that lock's function with the loss of all locks.
func (s *site) loseAfter(ctx context.Context, fn work) error {
	return s.lock(ctx, s.store, func(held context.Context, f fencedstore.Fence) error {
		return errors.Join(fn(held, f), s.redis.FlushDB(ctx).Err(), errStopped)
	})
}

func wantLoss(t *testing.T, what string, err error, hasCommitted bool) {
	t.Helper()
	isStopped := errors.Is(err, fencedlock.ErrLost) && errors.Is(err, errStopped)
	if !isStopped || errors.Is(err, fencedstore.ErrUnknownOutcome) != hasCommitted {
		t.Errorf("%s: got %v, want ErrLost, and an unknown outcome: %t", what, err, hasCommitted)
	}
	if _, isOfWrite := errors.AsType[*fencedstore.UnknownOutcomeError](err); isOfWrite {
		t.Errorf("%s: %q has an UnknownOutcomeError, with which a store would spend the fences of outer locks", what, err)
	}
}

// seenCalls returns the calls whose commit fenced can see.
func (s *site) seenCalls() []call {
	calls := slices.DeleteFunc(slices.Clone(s.calls), func(c call) bool { return c.style == withoutStore })
	for _, tr := range s.transactions {
		calls = append(calls, tr.at(sql.LevelReadCommitted))
	}
	return calls
}

func TestLossAfterACommitIsAnUnknownOutcome(t *testing.T) {
	forEach(t, allClients, func(t *testing.T, s *site) {
		t.Helper()
		for _, c := range s.seenCalls() {
			for how, try := range s.attempts() {
				what := c.name + " " + how
				err := s.loseAfter(t.Context(), func(ctx context.Context, f fencedstore.Fence) error {
					s.want(t, what, nil, func(id int64) error { return try(ctx, f, c, id) })
					return nil
				})
				wantLoss(t, what, err, true)
			}
		}
	})
}

func (s *site) readLeniently(ctx context.Context) error {
	if s.db != nil {
		return s.db.QueryRowContext(ctx, read).Scan(new(int))
	}
	return s.pgx.RepoWith(&postgres.RepoOptions{AllowUnfenced: true}).QueryRow(ctx, read).Scan(new(int))
}

// A repository without contexts locks with a context that lacks the outer lock.
func TestCommitUnderAnInnerLockWithoutAContextCountsForBothLocks(t *testing.T) {
	forEach(t, sqlClients, func(t *testing.T, s *site) {
		t.Helper()
		for how, contextOf := range map[string]func(inner context.Context) context.Context{
			"with the inner lock's context": func(inner context.Context) context.Context { return inner },
			"without a context":             func(context.Context) context.Context { return t.Context() },
		} {
			for commits, query := range map[bool]func(context.Context) error{
				false: s.readLeniently,
				true:  func(ctx context.Context) error { return s.execLeniently(ctx, "DELETE FROM setting") },
			} {
				outer := s.loseAfter(t.Context(), func(context.Context, fencedstore.Fence) error {
					inner := s.loseAfter(t.Context(), func(ctx context.Context, _ fencedstore.Fence) error {
						check(t, query(contextOf(ctx)))
						return nil
					})
					wantLoss(t, how+", the inner lock", inner, commits)
					return nil
				})
				wantLoss(t, how+", the outer lock", outer, commits)
			}
		}
	})
}

func TestLossAfterARollbackIsPlain(t *testing.T) {
	forEach(t, sqlClients, func(t *testing.T, s *site) {
		t.Helper()
		for _, tr := range s.transactions {
			err := s.loseAfter(t.Context(), func(ctx context.Context, f fencedstore.Fence) error {
				return tr.run(ctx, f, sql.LevelReadCommitted, func(ctx context.Context, tx openTx) error {
					check(t, tx.exec(ctx, insert(lastID.Add(1))))
					return errStopped
				})
			})
			wantLoss(t, tr.name, err, false)
		}
	})
}

const refuseAtCommit = `
CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE check_violation; END';
CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON entry DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION refuse()`

func TestLossAfterARefusedCommitIsPlain(t *testing.T) {
	forEach(t, postgresClients, func(t *testing.T, s *site) {
		t.Helper()
		s.exec(t, refuseAtCommit)
		for _, c := range s.seenCalls() {
			err := s.loseAfter(t.Context(), func(ctx context.Context, f fencedstore.Fence) error {
				if err := c.write(ctx, f, lastID.Add(1)); err == nil {
					t.Errorf("%s has committed", c.name)
				}
				return nil
			})
			wantLoss(t, c.name, err, false)
		}
	})
}

func TestLossAfterAFailedJobIsPlain(t *testing.T) {
	forEach(t, []string{"pgxpool"}, func(t *testing.T, s *site) {
		t.Helper()
		for name, run := range s.jobCalls(t, s.pgx.RepoWith(nil)) {
			err := s.loseAfter(t.Context(), func(ctx context.Context, _ fencedstore.Fence) error {
				return run(ctx, func(pgx.Tx) error { return errStopped })
			})
			wantLoss(t, name, err, false)
		}
	})
}

// The handlers write nothing here, so the caller's lock can learn of the commit only from the answer.
func TestLossAfterARequestThatMayHaveWrittenIsAnUnknownOutcome(t *testing.T) {
	forEach(t, []string{"redis"}, func(t *testing.T, s *site) {
		t.Helper()
		for answer, mayHaveWritten := range map[error]bool{nil: true, errStopped: true, fencedstore.ErrNoFence: false} {
			calls := innerCall(func(context.Context) error { return answer }).overEachTransport(t)
			delete(calls, "in the process")
			for name, call := range calls {
				err := s.loseAfter(t.Context(), func(ctx context.Context, _ fencedstore.Fence) error {
					if err := call(ctx); (err == nil) != (answer == nil) || ctx.Err() != nil {
						t.Errorf("%s: got %v for the answer %v, and %v from the lock's context", name, err, answer, ctx.Err())
					}
					return nil
				})
				wantLoss(t, name, err, mayHaveWritten)
			}
		}
	})
}

// The handler tells only its request of its write, as if the caller's lock were in another process.
func TestRefusalAfterACommitInAServiceIsAnUnknownOutcome(t *testing.T) {
	forEach(t, []string{"redis", "pgxpool", "pgx", "mysql"}, func(t *testing.T, s *site) {
		t.Helper()
		for _, commits := range []bool{false, true} {
			var handler innerCall = func(ctx context.Context) error {
				if commits {
					spent.NoteWritten(ctx)
				}
				f, err := fencedstore.FromContext(ctx)
				return cmp.Or(err, s.calls[0].write(ctx, f, lastID.Add(1)))
			}
			for name, call := range map[string]innerCall{
				"HTTP": handler.overHTTP(t), "gRPC": handler.overGRPC(t), "a gateway": handler.overGRPC(t).overHTTP(t),
			} {
				err := s.loseAfter(t.Context(), func(ctx context.Context, f fencedstore.Fence) error {
					overtake(t, s.store, f)
					return call(ctx)
				})
				wantLoss(t, name, err, commits)
				if !errors.Is(err, fencedstore.ErrStale) || !fencedstore.IsRefused(err) {
					t.Errorf("%s: got %v, want a refusal", name, err)
				}
			}
		}
	})
}
