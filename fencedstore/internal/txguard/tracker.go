package txguard

import (
	"context"
	"errors"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
)

// ErrRolledBack is the cause of a Commit that sent no COMMIT.
var ErrRolledBack = errors.New("the transaction was rolled back")

// Tx is an open transaction that can be guarded. After an error it must be rolled back.
type Tx interface {
	// Guard keeps fs the newest claims of their resources until the transaction ends, or returns
	// the refusal of package fencedstore. The fences are valid. The transaction may have run
	// statements: Guard must fail if a rollback to a savepoint could drop the guard.
	Guard(ctx context.Context, fs Fences) error
	// Restart prepares for set, a SET TRANSACTION that is the caller's first statement. Only the
	// guard of fs has run, and it must hold afterwards. The caller then sends set itself.
	Restart(ctx context.Context, set string, fs Fences) error
}

// Tracker keeps a transaction guarded by the fences of all its statements' contexts.
type Tracker struct {
	db Database
	tx Tx

	initial Fences                     // of the first guard
	covered map[fencedstore.Fence]bool // true if the fence was guarded as required
	checked fencedstore.Revision       // of the last statement, whose fences are all covered
	used    bool                       // the caller may have sent a statement
}

// NewTracker tracks tx, which guarded, possibly no fence, has guarded since it began.
func NewTracker(db Database, tx Tx, guarded Fences) *Tracker {
	t := &Tracker{db: db, tx: tx}
	t.record(guarded)
	return t
}

// Active reports whether any fence guards the transaction.
func (t *Tracker) Active() bool { return !t.initial.None() }

// First returns the fence that names an active transaction in errors.
func (t *Tracker) First() fencedstore.Fence { return t.initial.First() }

// MarkUsed rules out a restart, which would undo writes that Before has not seen.
func (t *Tracker) MarkUsed() { t.used = true }

// Before prepares the transaction for a statement of the caller's. After an error the
// transaction must not commit.
func (t *Tracker) Before(ctx context.Context, sql string, text sqltext.Text) error {
	first := !t.used
	t.used = true
	if text.Only(sqltext.SetTransaction) {
		if first && t.Active() {
			return t.tx.Restart(ctx, sql, t.initial)
		}
		return nil
	}
	revision := fencedstore.RevisionOf(ctx)
	if revision == t.checked {
		return nil
	}
	if err := t.extend(ctx, t.db.Fences(ctx)); err != nil {
		return err
	}
	t.checked = revision
	return nil
}

func (t *Tracker) extend(ctx context.Context, fs Fences) error {
	if t.covers(fs) {
		return nil
	}
	fs = t.withoutGuarded(fs)
	if err := t.db.Package.CheckCall(ctx, "guard", fs.All...); err != nil {
		return err
	}
	if err := t.tx.Guard(ctx, fs); err != nil {
		return err
	}
	t.record(fs)
	return nil
}

func (t *Tracker) record(fs Fences) {
	if fs.None() {
		return
	}
	if !t.Active() {
		t.initial, t.covered = fs, make(map[fencedstore.Fence]bool, len(fs.All))
	}
	for i, f := range fs.All {
		t.covered[f] = t.covered[f] || i < fs.Required()
	}
}

func (t *Tracker) covers(fs Fences) bool {
	for i, f := range fs.All {
		if required, ok := t.covered[f]; !ok || i < fs.Required() && !required {
			return false
		}
	}
	return true
}

// withoutGuarded drops the fences that were guarded as required. The first fence stays: it names
// the call in errors.
func (t *Tracker) withoutGuarded(fs Fences) Fences {
	var rest Fences
	for i, f := range fs.All {
		if i > 0 && t.covered[f] {
			continue
		}
		rest.All = append(rest.All, f)
		if i >= fs.Required() {
			rest.Optional++
		}
	}
	return rest
}
