package nesting_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

func (s *site) flushLocks(t *testing.T) {
	t.Helper()
	check(t, s.redis.FlushDB(t.Context()).Err())
}

func TestFinishedWorkStandsAfterAFlush(t *testing.T) {
	forEach(t, allClients, func(t *testing.T, s *site) {
		t.Helper()
		s.want(t, "the job", nil, func(id int64) error {
			return s.lock(t.Context(), s.store, func(ctx context.Context, f fencedstore.Fence) error {
				defer s.flushLocks(t)
				return s.calls[0].write(ctx, f, id)
			})
		})
	})
}

func TestSuccessorAfterAFlushIsReported(t *testing.T) {
	forEach(t, allClients, func(t *testing.T, s *site) {
		t.Helper()
		successor := closeLater(t, must(fencedlock.New(s.redis, nil))(t))
		err := s.lock(t.Context(), s.store, func(_ context.Context, f fencedstore.Fence) error {
			s.flushLocks(t)
			return successor.Do(t.Context(), f.Resource, listing(s.store), func(context.Context, fencedstore.Fence) error { return nil })
		})
		if !errors.Is(err, fencedlock.ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
	})
}

// The search for a successor must neither wait for the caller's transaction, nor evict it.
func TestFlushUnderAnInnerLockSparesTheOpenTransaction(t *testing.T) {
	forEach(t, sqlClients, func(t *testing.T, s *site) {
		t.Helper()
		s.want(t, "the transaction", nil, func(id int64) error {
			return s.transactions[0].run(t.Context(), fencedstore.Fence{}, sql.LevelReadCommitted, func(ctx context.Context, tx openTx) error {
				return s.lock(ctx, s.store, func(ctx context.Context, _ fencedstore.Fence) error {
					defer s.flushLocks(t)
					return tx.exec(ctx, insert(id))
				})
			})
		})
	})
}
