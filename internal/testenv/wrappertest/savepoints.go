package wrappertest

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

func lateFenceGuardsInsideASavepoint(w Client) {
	for name, c := range map[string]struct{ before, after string }{
		"open":             {"SAVEPOINT a", "SELECT 1"},
		"two deep":         {"SAVEPOINT a; SAVEPOINT b", "SELECT 1"},
		"rolled back":      {"SAVEPOINT a; ROLLBACK TO a", "SELECT 1"},
		"released later":   {"SAVEPOINT a", "RELEASE a"},
		"a later rollback": {"SAVEPOINT a", "SAVEPOINT b; ROLLBACK TO b"},
	} {
		w.subtest(name, func(w Client) {
			w.resetBalance()
			ctx := w.deadline()
			tx := w.mustBegin(ctx, sql.TxOptions{})
			check(w.T, tx.Exec(ctx, c.before))
			held, _ := w.lock(ctx, name, 1)
			check(w.T, tx.Exec(held, PayOne))
			for statement := range strings.SplitSeq(c.after, "; ") {
				check(w.T, tx.Exec(ctx, statement))
			}
			check(w.T, tx.Exec(ctx, PayOne))
			w.wantGuarded(name)
			check(w.T, tx.commit())
			w.WantBalance(98)
		})
	}
}

// savepointScene is a transaction that has paid, set the savepoint s, and paid under a late fence.
type savepointScene struct {
	Client
	tx          Handle
	nested      pgx.Tx // of a Repo; it began after s, and before the fence
	began, held context.Context
	lease       *lease
}

func (w Client) newSavepointScene() *savepointScene {
	w.T.Helper()
	w.resetBalance()
	s := &savepointScene{Client: w, began: w.deadline()}
	s.tx = w.mustBegin(s.began, sql.TxOptions{})
	check(w.T, s.tx.Exec(s.began, PayOne))
	check(w.T, s.tx.Exec(s.began, "SAVEPOINT s"))
	if s.tx.nest != nil {
		var err error
		s.nested, err = s.tx.nest(s.began)
		check(w.T, err)
	}
	s.held, s.lease = w.lock(s.began, w.T.Name(), 1)
	check(w.T, s.tx.Exec(s.held, PayOne))
	return s
}

// queueSuccessor starts a claim that succeeds as soon as the transaction lacks the guard.
// It has no lease, and so evicts nobody.
func (s *savepointScene) queueSuccessor() (wait func() error) {
	f := fencedstore.Fence{Resource: s.T.Name(), ID: 2, Holder: "successor"}
	return s.startBlocked(func() error { return s.Store.Claim(s.began, f) })
}

var rollbacks = map[string]func(s *savepointScene) error{
	"text":      func(s *savepointScene) error { return s.tx.Exec(s.began, "ROLLBACK TO s") },
	"long text": func(s *savepointScene) error { return s.tx.Exec(s.began, `/* undo */ rollback work to savepoint "s";`) },
	"query": func(s *savepointScene) error {
		return s.tx.each(s.began, "ROLLBACK TO s", func(int64) error { return nil })
	},
	"failed statement": func(s *savepointScene) error {
		_ = s.tx.Exec(s.held, "SELECT 1 / 0")
		return s.tx.Exec(s.began, "ROLLBACK TO s")
	},
	"nested Rollback": func(s *savepointScene) error { return s.nested.Rollback(s.began) },
}

// afterRollback are the states of the lock, and the ways to go on.
var afterRollback = map[string]func(s *savepointScene, rollback func() error){
	"healthy": func(s *savepointScene, rollback func() error) {
		check(s.T, rollback())
		check(s.T, s.tx.Exec(s.began, PayOne))
		s.wantGuarded(s.T.Name())
		check(s.T, s.tx.commit())
		s.WantBalance(98)
	},
	"overtaken, statement with the fence": func(s *savepointScene, rollback func() error) {
		s.wantStaleAfter(rollback, func() error { return s.tx.Exec(s.held, PayOne) })
	},
	"overtaken, statement without the fence": func(s *savepointScene, rollback func() error) {
		s.wantStaleAfter(rollback, func() error { return s.tx.Scan(s.began, PayOne+" RETURNING id", new(int64)) })
	},
	"overtaken, commit": func(s *savepointScene, rollback func() error) { s.wantStaleAfter(rollback, s.tx.commit) },
	"released": func(s *savepointScene, rollback func() error) {
		s.lease.released.Store(true)
		wait := s.queueSuccessor()
		check(s.T, rollback())
		check(s.T, wait())
		check(s.T, s.tx.Exec(s.began, PayOne))
		check(s.T, s.tx.commit())
		s.WantBalance(98)
	},
}

func (s *savepointScene) wantStaleAfter(rollback, next func() error) {
	s.T.Helper()
	s.lease.lost.Store(true)
	wait := s.queueSuccessor()
	check(s.T, rollback())
	check(s.T, wait())
	s.Want("after the rollback", next(), fencedstore.ErrStale)
	if s.tx.commit() == nil {
		s.T.Error("the transaction was committed")
	}
	s.WantBalance(100)
}

func rollbackToAnEarlierSavepointKeepsTheFence(w Client) {
	for how, rollback := range rollbacks {
		if how == "nested Rollback" && !w.Driver.isRepo() {
			continue
		}
		for then, goOn := range afterRollback {
			w.subtest(how+"/"+then, func(w Client) {
				s := w.newSavepointScene()
				goOn(s, func() error { return rollback(s) })
			})
		}
	}
}

func rollbackAmongOtherStatementsNeverWritesUnguarded(w Client) {
	ways := map[string]func(s *savepointScene) error{
		"text":         func(s *savepointScene) error { return s.tx.Exec(s.held, "ROLLBACK TO s; "+PayOne) },
		"no fence":     func(s *savepointScene) error { return s.tx.Exec(s.began, "SELECT 1; ROLLBACK TO s; "+PayOne) },
		"then release": func(s *savepointScene) error { return s.tx.Exec(s.held, "ROLLBACK TO s; RELEASE s; "+PayOne) },
	}
	if w.Driver.isRepo() {
		ways["batch"] = func(s *savepointScene) error { return s.tx.batch(s.held, "ROLLBACK TO s", PayOne) }
	}
	for name, send := range ways {
		w.subtest(name, func(w Client) {
			s := w.newSavepointScene()
			s.lease.lost.Store(true)
			wait := s.queueSuccessor()
			err := cmp.Or(send(s), s.tx.commit())
			if !errors.Is(err, fencedpg.ErrSavepoint) && !errors.Is(err, fencedstore.ErrStale) {
				w.T.Errorf("got %v, want ErrSavepoint or ErrStale", err)
			}
			check(w.T, wait())
			w.WantBalance(100)
		})
	}
}
