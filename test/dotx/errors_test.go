//nolint:thelper // the functions given to forEach are subtests
package dotx_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// wantOnly fails the test unless err matches class and is not an unknown outcome.
func wantOnly(t *testing.T, err, class error) {
	t.Helper()
	_, details := errors.AsType[*fencedstore.UnknownOutcomeError](err)
	if !errors.Is(err, class) || errors.Is(err, fencedstore.ErrUnknownOutcome) || details {
		t.Errorf("got %v, want %v and no unknown outcome", err, class)
	}
}

// wantNotRun checks the error of a DoTx that never called its function. It is like wantOnly, but
// also rejects the word "unknown" in the message.
func wantNotRun(t *testing.T, err, class error) {
	t.Helper()
	wantOnly(t, err, class)
	if strings.Contains(fmt.Sprint(err), "unknown") {
		t.Errorf("got %q, want a text that calls nothing unknown", err)
	}
}

func notRun(t *testing.T) work {
	return func(context.Context, handle) error {
		t.Error("the function was called")
		return nil
	}
}

func TestCancelledClaimIsNoUnknownOutcome(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		older, c := s.open(t, w, config{}), s.open(t, w, config{store: postgres.Options{EvictAfter: patience}})
		resume := paused(t, older.doTx, one, statements(deposit))
		s.redis.Do(t, "FLUSHALL")
		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() { result <- c.doTx(ctx, one, notRun(t)) }()
		s.awaitSession(t, s.waitsLong, true)
		cancel()
		wantNotRun(t, <-result, context.Canceled)
		must(t, resume())
	})
}

func TestAcquireWithoutAnAnswerIsNoUnknownOutcome(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	c := s.open(t, pgxQuick, config{})
	s.redis.Pause(t)
	defer s.redis.Resume(t)
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	wantNotRun(t, c.doTx(ctx, one, notRun(t)), context.DeadlineExceeded)
}

func TestUnknownOutcomeOfAnotherCallIsNotThatOfDoTx(t *testing.T) {
	t.Parallel()
	c := newSite(t).open(t, pgxQuick, config{})
	c.hold(t.Context(), t, one[0], nil)
	ctx, cancel := context.WithTimeoutCause(t.Context(), 300*time.Millisecond, &fencedstore.UnknownOutcomeError{Op: "commit"})
	defer cancel()
	for _, ends := range []string{"while DoTx waits", "before DoTx"} {
		err := c.doTx(ctx, one, notRun(t))
		wantOnly(t, err, context.DeadlineExceeded)
		if !strings.Contains(fmt.Sprint(err), "nothing was committed") {
			t.Errorf("the context ends %s: got %q, want a text that says that nothing was committed", ends, err)
		}
	}
}

func TestCancellationWithACauseMatchesTheContextsError(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		interrupted := func(ctx context.Context, tx handle, cancel func()) error {
			result := make(chan error, 1)
			go func() { result <- tx.exec(ctx, s.sleepFor(2)) }()
			s.awaitSession(t, s.isSleeping, true)
			cancel()
			defer s.awaitSession(t, s.isSleeping, false)
			return <-result
		}
		calls := map[string]func(context.Context, []string, work) error{"DoTx": c.doTx}
		if w == pgxQuick {
			calls["InTxMany"] = c.do
		}
		for what, fn := range map[string]func(ctx context.Context, tx handle, cancel func()) error{
			"returns nil at once": func(_ context.Context, _ handle, cancel func()) error {
				cancel()
				return nil
			},
			"returns nil after database/sql has rolled back": func(_ context.Context, _ handle, cancel func()) error {
				cancel()
				if c.sqlDB != nil {
					s.awaitSession(t, s.inTransaction, false)
				}
				return nil
			},
			"returns the error of a statement": interrupted,
			"ignores the error of a statement": func(ctx context.Context, tx handle, cancel func()) error {
				_ = interrupted(ctx, tx, cancel)
				return nil
			},
		} {
			for name, call := range calls {
				ctx, cancel := context.WithCancelCause(t.Context())
				err := call(ctx, one, afterDeposit(func(ctx context.Context, tx handle) error {
					return fn(ctx, tx, func() { cancel(errWork) })
				}))
				cancel(nil)
				if !errors.Is(err, context.Canceled) || errors.Is(err, fencedstore.ErrUnknownOutcome) {
					t.Errorf("the function of %s %s: got %v, want context.Canceled and no unknown outcome", name, what, err)
				}
				if !errors.Is(err, errWork) {
					t.Errorf("the function of %s %s: got %v, want the cause too", name, what, err)
				}
			}
		}
		s.wantBalance(t, "100")
	})
}

func TestStatementWithoutTheContextIsToldOfTheDeadline(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		late := func(call func(context.Context, []string, work) error, then work) error {
			ctx, cancel := context.WithTimeoutCause(t.Context(), 2*time.Second, errors.New("too slow"))
			defer cancel()
			return call(ctx, one, afterDeposit(func(_ context.Context, tx handle) error {
				<-ctx.Done()
				s.awaitSession(t, s.inTransaction, false)
				return then(t.Context(), tx)
			}))
		}
		wantOnly(t, late(c.doTx, statements(deposit)), context.DeadlineExceeded)
		if w == pgxQuick {
			wantOnly(t, late(c.do, statements(deposit)), context.DeadlineExceeded)
		}
		err := late(c.doTx, func(context.Context, handle) error { return errWork })
		if err != errWork { //nolint:errorlint // the function's own error stays as it is
			t.Errorf("got %v, want %v", err, errWork)
		}
		s.wantBalance(t, "100")
	})
}

func TestReadOnlyTransactionWorksAtEveryLevel(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		for _, level := range levels {
			readOnly := sql.TxOptions{Isolation: level, ReadOnly: true}
			must(t, c.doTxWith(t.Context(), readOnly, func(ctx context.Context, tx handle) error {
				return errors.Join(tx.scan(ctx, new(int), balance), s.wantLevel(ctx, tx, level))
			}))
			err := c.doTxWith(t.Context(), readOnly, statements(deposit))
			blamesServer := errors.Is(err, postgres.ErrReadOnly) || errors.Is(err, mysql.ErrReadOnly)
			if sqlState(err) != "25006" || blamesServer {
				t.Errorf("a write at %v: got %v, want the server's 25006", level, err)
			}
		}
		s.wantBalance(t, "100")
	})
}

func TestLostLockIsNoCancellation(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		err := c.doTx(t.Context(), one, func(ctx context.Context, _ handle) error {
			_ = c.locker.Close()
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, fencedlock.ErrLost) || errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want ErrLost without context.Canceled", err)
		}
	})
}

// A bare sql.Tx frees its connection when its context ends, and so ends such a deadlock.
func TestCancellationFreesAFunctionThatWaitsForItsOwnConnection(t *testing.T) {
	forEach(t, []way{sqlQuick, sqlOrdinary, mysqlPlain}, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{poolSize: 1})
		unrelated, giveUp := context.WithTimeout(t.Context(), 20*time.Second)
		defer giveUp()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		err := c.doTx(ctx, one, afterDeposit(func(context.Context, handle) error {
			cancel()
			return c.db.scan(unrelated, new(int), balance)
		}))
		if !errors.Is(err, context.Canceled) || unrelated.Err() != nil {
			t.Errorf("got %v, and the query's context %v, want context.Canceled before that context ends", err, unrelated.Err())
		}
		s.wantBalance(t, "100")
	})
}
