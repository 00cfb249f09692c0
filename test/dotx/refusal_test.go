//nolint:thelper // the functions given to forEach are subtests
package dotx_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// wantBesideTx fails the test unless err is the refusal of a query beside tx, with its remedy.
func wantBesideTx(t *testing.T, what string, err error) {
	t.Helper()
	wantOnly(t, err, fencedstore.ErrInvalidArgument)
	if !strings.Contains(fmt.Sprint(err), "use the tx") || errors.Is(err, fencedlock.ErrLost) {
		t.Errorf("%s: got %v, want the advice to use tx, under a living lock", what, err)
	}
}

// depositAfter returns a function that ignores the error of side, and then deposits through tx.
func depositAfter(side func(ctx context.Context) error) work {
	return func(ctx context.Context, tx handle) error {
		_ = side(ctx)
		return tx.exec(ctx, deposit)
	}
}

func TestIgnoredRefusalRollsBack(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		c.db = c.lenient()
		other := s.openSQL(t).db
		read := func(ctx context.Context) error { return c.db.scan(ctx, new(int), balance) }
		for name, side := range map[string]func(context.Context) error{
			"a read":                      read,
			"a read on a goroutine":       func(ctx context.Context) error { return onAGoroutine(func() error { return read(ctx) }) },
			"a read on another handle":    func(ctx context.Context) error { return other.scan(ctx, new(int), balance) },
			"a write":                     func(ctx context.Context) error { return c.db.exec(ctx, audit) },
			"a write without the context": func(context.Context) error { return c.db.exec(t.Context(), audit) },
			"another DoTx":                func(ctx context.Context) error { return c.doTx(ctx, []string{"audit"}, statements(audit)) },
		} {
			for _, names := range [][]string{one, two} {
				err := c.doTx(t.Context(), names, depositAfter(side))
				wantBesideTx(t, name, err)
				if fencedstore.IsRefused(err) {
					t.Errorf("%s: got %v, which stops the manual's loop over items", name, err)
				}
				s.wantBalance(t, "100")
			}
		}
		// The refusals have left nothing behind, and the remedy works.
		must(t, c.doTx(t.Context(), one, depositAfter(func(ctx context.Context) error {
			must(t, read(fencedstore.WithoutFences(ctx)))
			return nil
		})))
		s.wantBalance(t, "101")
	})
}

func TestIgnoredErrNoFenceRollsBack(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		strict := s.openStrict(t, c)
		read := func(ctx context.Context) error { return strict.scan(ctx, new(int), balance) }
		for name, side := range map[string]func(context.Context) error{
			"a read without the context":  func(context.Context) error { return read(t.Context()) },
			"a write without the context": func(context.Context) error { return strict.exec(t.Context(), audit) },
			"WithoutFences":               func(ctx context.Context) error { return read(fencedstore.WithoutFences(ctx)) },
			"under an inner lock": func(ctx context.Context) error {
				return c.locker.Do(ctx, "inner", nil, func(context.Context, fencedstore.Fence) error { return read(t.Context()) })
			},
		} {
			err := c.doTx(t.Context(), two, depositAfter(side))
			if !errors.Is(err, fencedstore.ErrNoFence) || !errors.Is(err, fencedstore.ErrInvalidArgument) || fencedstore.IsRefused(err) {
				t.Errorf("%s: got %v, want ErrNoFence and ErrInvalidArgument", name, err)
			}
			if !strings.Contains(fmt.Sprint(err), "use the tx") {
				t.Errorf("%s: got %v, want the advice to use tx", name, err)
			}
			s.wantBalance(t, "100")
		}
		// Another goroutine's refusal is none of this transaction's business.
		must(t, c.doTx(t.Context(), one, depositAfter(func(context.Context) error {
			return onAGoroutine(func() error { return read(t.Context()) })
		})))
		s.wantBalance(t, "101")
	})
}

func TestAdviceToUseWithoutFencesNamesASafeHandle(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		log := c.newLog(t, s)
		err := c.doTx(t.Context(), one, c.depositAndAudit)
		wantWarnings(t, "a refusal", log, 0, 1)
		for _, message := range []string{fmt.Sprint(err), log.String()} {
			if !strings.Contains(message, "WithoutFences on a handle that is not strict and has its own pool") {
				t.Errorf("got %q, want the advice to say which handle", message)
			}
		}
	})
}

func TestFunctionsErrorComesBeforeAnIgnoredRefusal(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		c := w.newSite(t).open(t, w, config{})
		err := c.doTx(t.Context(), one, func(ctx context.Context, _ handle) error {
			_ = c.db.exec(ctx, audit)
			return errWork
		})
		if !errors.Is(err, errWork) || errors.Is(err, fencedstore.ErrInvalidArgument) {
			t.Errorf("got %v, want only the function's error", err)
		}
	})
}

func TestIgnoredRefusalDoesNotHideTheFunctionsOwnCommit(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		err := c.doTx(t.Context(), one, func(ctx context.Context, tx handle) error {
			return errors.Join(c.depositAndAudit(ctx, tx), tx.commit(ctx))
		})
		if _, isCommitted := errors.AsType[*fencedstore.CallbackError](err); !isCommitted {
			t.Errorf("got %v, want a CallbackError", err)
		}
		s.wantBalance(t, "101")
	})
}

// The inner function reads a block list in the outer database, and pays in its own.
func TestIgnoredRefusalRollsBackADoTxOnAnotherDatabase(t *testing.T) {
	t.Parallel()
	outerSite, innerSite := newSite(t), newSite(t)
	outer, inner := outerSite.open(t, pgxQuick, config{}), innerSite.open(t, sqlQuick, config{})
	err := outer.doTx(t.Context(), one, depositAfter(func(ctx context.Context) error {
		err := inner.doTx(ctx, []string{"payment"}, depositAfter(func(ctx context.Context) error {
			return outer.db.scan(ctx, new(int), balance)
		}))
		wantBesideTx(t, "the inner call", err)
		return err
	}))
	wantBesideTx(t, "the outer call", err)
	outerSite.wantBalance(t, "100")
	innerSite.wantBalance(t, "100")
}

func TestRefusalAfterTheCommitIsLogged(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		log := c.newLog(t, s)
		var auditLater func() error
		must(t, c.doTx(t.Context(), one, depositAfter(func(ctx context.Context) error {
			auditLater = func() error { return c.db.exec(context.WithoutCancel(ctx), audit) }
			return nil
		})))
		wantBesideTx(t, "a late query", auditLater())
		wantWarnings(t, "a late query", log, 0, 1)
		s.wantBalance(t, "101")
	})
}

func TestDoTxUnderItsOwnLockNamesARemedyThatWorks(t *testing.T) {
	forEach(t, []way{sqlQuick, mysqlPlain}, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		shared := func(ctx context.Context, tx *sql.Tx) error { return statements(deposit).onSQL(ctx, tx) }
		must(t, c.locker.Do(t.Context(), one[0], nil, func(ctx context.Context, _ fencedstore.Fence) error {
			err := fencedlock.DoTx(ctx, c.locker, c.sqlStore, one, nil, shared)
			if !errors.Is(err, fencedlock.ErrReentrant) || !strings.Contains(err.Error(), "take a transaction, which the job begins with db.BeginTx") {
				t.Errorf("got %v, want ErrReentrant with its remedy", err)
			}
			tx, err := c.sqlDB.BeginTx(ctx, nil)
			must(t, err)
			return errors.Join(shared(ctx, tx), tx.Commit())
		}))
		s.wantBalance(t, "101")
	})
}
