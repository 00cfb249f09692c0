package postgres

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
)

// readOnlySQL follows the guard of a read-only transaction. Above read committed the guard
// locks a row, so the transaction cannot be read-only from the start.
const readOnlySQL = "set transaction read only"

// txGuard keeps a transaction guarded by the fences of all its statements' contexts. The
// transactions of a Repo and of a connector share it.
type txGuard struct {
	exec     execFunc
	isHere   func(fencedstore.Claimer) bool // see contextFences
	idle     time.Duration                  // the idle timeout; the deadline of a context is only that of one call
	readOnly bool

	initial fences                     // of the first guard
	covered map[fencedstore.Fence]bool // true if it was guarded as required
	checked fencedstore.Revision       // of the last statement, whose fences are all covered
	used    bool                       // the caller may have sent a statement
}

// active reports whether any fence guards the transaction.
func (g *txGuard) active() bool { return !g.initial.none() }

// opening returns the statements that follow BEGIN, and records fs as guarded.
func (g *txGuard) opening(fs fences) []statement {
	g.record(fs)
	statements := fs.guard(g.idle)
	if g.readOnly {
		statements = append(statements, statement{sql: readOnlySQL})
	}
	return statements
}

func (g *txGuard) record(fs fences) {
	if !g.active() {
		g.initial, g.covered = fs, make(map[fencedstore.Fence]bool, len(fs.all))
	}
	for i, f := range fs.all {
		g.covered[f] = g.covered[f] || i < fs.required()
	}
}

func (g *txGuard) covers(fs fences) bool {
	for i, f := range fs.all {
		if required, ok := g.covered[f]; !ok || i < fs.required() && !required {
			return false
		}
	}
	return true
}

// before prepares the transaction for a statement of the caller's. After an error the
// transaction must not commit.
func (g *txGuard) before(ctx context.Context, sql string, text sqlscan.Text) error {
	first := !g.used
	g.used = true
	if text.Only(sqlscan.SetTransaction) {
		if first && g.active() {
			return g.restart(ctx, sql)
		}
		return nil
	}
	revision := fencedstore.RevisionOf(ctx)
	if revision == g.checked {
		return nil
	}
	if err := g.extend(ctx, contextFences(ctx, g.isHere)); err != nil {
		return err
	}
	g.checked = revision
	return nil
}

// extend guards the open transaction by fs, unless it covers them.
func (g *txGuard) extend(ctx context.Context, fs fences) error {
	if g.covers(fs) {
		return nil
	}
	if fs.large() {
		fs = g.withoutGuarded(fs)
	}
	if err := fs.begun(ctx, "guard"); err != nil {
		return err
	}
	if err := guardOpenTx(ctx, g.exec, fs, g.idle); err != nil {
		return err
	}
	g.record(fs)
	return nil
}

// withoutGuarded drops the fences that were guarded as required, because every guard adds its
// fences to fencedstore.shown again. The first fence stays: it names the call in errors.
func (g *txGuard) withoutGuarded(fs fences) fences {
	var rest fences
	for i, f := range fs.all {
		if i > 0 && g.covered[f] {
			continue
		}
		rest.all = append(rest.all, f)
		if i >= fs.required() {
			rest.optional++
		}
	}
	return rest
}

// restart begins anew with set, a SET TRANSACTION, ahead of the guard. After the guard's
// query the server accepts only the isolation level that the transaction already has.
func (g *txGuard) restart(ctx context.Context, set string) error {
	statements := []statement{{sql: "rollback and chain"}, {sql: set}, {sql: "set transaction read write"}}
	err := g.exec.all(ctx, append(statements, g.opening(g.initial)...))
	return guardFailed(ctx, g.initial, err)
}
