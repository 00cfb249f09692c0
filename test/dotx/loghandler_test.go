//nolint:thelper // the functions given to forEach are subtests
package dotx_test

import (
	"context"
	"database/sql"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

// storingHandler stores each warning in the table line, under a mutex.
type storingHandler struct {
	mu    sync.Mutex
	store func(ctx context.Context) error
}

func (*storingHandler) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn
}

func (h *storingHandler) Handle(ctx context.Context, _ slog.Record) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.store(ctx)
}

func (h *storingHandler) WithAttrs([]slog.Attr) slog.Handler { return h }
func (h *storingHandler) WithGroup(string) slog.Handler      { return h }

const (
	createLines = "CREATE TABLE line (n int)"
	storeLine   = "INSERT INTO line VALUES (1)"
	countLines  = "SELECT count(*) FROM line"
)

// lenient returns a handle of the client that allows calls without a fence.
func (c *client) lenient() handle {
	if c.pgxStore != nil {
		return pgxHandle{db: c.pgxStore.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})}
	}
	return c.db
}

func TestWarningDoesNotWaitForTheHandlerThatCausedIt(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		s.query(t, createLines)
		c := s.open(t, w, config{})
		logger := slog.New(&storingHandler{store: func(ctx context.Context) error { return c.lenient().exec(ctx, storeLine) }})
		c.useLogger(t, s, logger)
		result := make(chan error, 1)
		go func() {
			result <- c.doTx(t.Context(), one, func(ctx context.Context, tx handle) error {
				logger.WarnContext(ctx, "the balance is low")
				return tx.exec(ctx, deposit)
			})
		}()
		testenv.Eventually(t, patience, "DoTx to return", func() bool { return len(result) > 0 })
		wantBesideTx(t, "a line beside tx", <-result)
		testenv.Eventually(t, patience, "the warning to be stored", func() bool { return s.query(t, countLines) == "1" })
		s.wantBalance(t, "100")
	})
}

func TestWarningAboutAnInnerLockLetsDoTxCommit(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		s.query(t, createLines)
		c := s.open(t, w, config{})
		strict := s.openStrict(t, c)
		for _, store := range []func(ctx context.Context) error{
			func(ctx context.Context) error { return c.lenient().exec(ctx, storeLine) },
			func(context.Context) error { return c.lenient().exec(t.Context(), storeLine) },
			func(ctx context.Context) error { return strict.exec(ctx, storeLine) }, // stores nothing
		} {
			c.useLogger(t, s, slog.New(&storingHandler{store: store}))
			must(t, c.doTx(t.Context(), one, depositAfter(func(ctx context.Context) error {
				// This lock guards no write.
				return c.locker.Do(ctx, "inner", nil, func(context.Context, fencedstore.Fence) error { return nil })
			})))
		}
		s.wantBalance(t, "103")
		if got := s.query(t, countLines); got != "2" {
			t.Errorf("got %s lines, want 2", got)
		}
	})
}

func TestWarningOfAnEvictionLetsDoTxCommit(t *testing.T) {
	forEach(t, []way{pgxQuick, sqlQuick, mysqlPlain}, func(t *testing.T, w way) {
		s := w.newSite(t)
		s.query(t, createLines)
		c := s.open(t, w, config{})
		logger := slog.New(&storingHandler{store: func(ctx context.Context) error { return c.lenient().exec(ctx, storeLine) }})
		older := s.open(t, w, config{})
		resume := paused(t, older.do, []string{"inner"}, statements(audit))
		s.redis.Do(t, "FLUSHALL")
		opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{s.openEvicting(t, logger)}}
		must(t, c.doTx(t.Context(), one, depositAfter(func(ctx context.Context) error {
			return c.locker.Do(ctx, "inner", opts, func(context.Context, fencedstore.Fence) error { return nil })
		})))
		if err := resume(); err == nil {
			t.Error("the older holder has committed")
		}
		s.wantBalance(t, "101")
		if got := s.query(t, countLines); got != "1" {
			t.Errorf("got %s lines, want 1", got)
		}
	})
}

// openEvicting returns a store that evicts at once, and logs that.
func (s site) openEvicting(t *testing.T, logger *slog.Logger) fencedstore.Claimer {
	t.Helper()
	db := s.openSQL(t).sqlDB
	if s.mysql != nil {
		store, err := mysql.NewSQL(db, &mysql.Options{EvictAfter: time.Millisecond, Logger: logger})
		must(t, err)
		return store
	}
	store, err := postgres.NewSQL(db, &postgres.Options{EvictAfter: time.Millisecond, Logger: logger})
	must(t, err)
	return store
}

// openStrict returns a handle that refuses calls without a fence.
func (s site) openStrict(t *testing.T, c *client) handle {
	t.Helper()
	if c.pgxStore != nil {
		return c.db
	}
	var db *sql.DB
	var err error
	if s.mysql != nil {
		db, err = mysql.OpenSQL("mysql", s.url(), &mysql.ConnectorOptions{Strict: true})
	} else {
		db, err = postgres.OpenSQL("pgx", s.url(), &postgres.ConnectorOptions{Strict: true})
	}
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return sqlHandle{db: db}
}
