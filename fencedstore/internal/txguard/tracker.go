package txguard

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/internal/bridge"
)

// Tracker keeps a transaction guarded. It follows the fences of the statements' contexts, and
// repeats guards that a restart or a rollback to a savepoint has dropped.
//
// After any error but a *[StatementError], the transaction must be rolled back.
type Tracker struct {
	tx     Tx
	db     *Database
	source Source // nil if no fence joins

	guards    []guardState
	index     map[fencedstore.Fence]int // into guards; built when it is needed
	postponed bool                      // the pending guards have made way for the last statement
	pending   bool                      // some guard may be pending
	lease     fencedstore.Lease         // of the latest fences
	revision  fencedstore.Revision      // of the last statement, whose fences are all in guards

	pastPrologue bool        // a statement has run that is not part of a prologue
	prologue     []Statement // the texts before that
	guardRan     bool        // a guard has run since the last restart, and taken the snapshot
	hasSavepoint bool        // a statement has set a savepoint
	hasLateLocks bool        // it is listed in lateLocks
}

type guardState struct {
	fence       fencedstore.Fence
	lease       fencedstore.Lease // only of a fence that joined the open transaction
	status      status
	required    bool
	inSavepoint bool
}

type status int8

const (
	pending status = iota // to be guarded before the next statement
	held
	retired // a rollback may have dropped the guard, and the lock was released
)

// NewTracker tracks tx, which guarded has guarded since it began. follow may be nil. Call
// [Tracker.Close] when tx ends.
func NewTracker(tx Tx, initial Fences, db *Database, source Source) *Tracker {
	t := &Tracker{tx: tx, db: db, source: source, guardRan: !initial.None(), lease: initial.Lease, revision: initial.revision, guards: make([]guardState, len(initial.All))}
	for i, f := range initial.All {
		t.guards[i] = guardState{fence: f, status: held, required: i < initial.Required()}
	}
	return t
}

// Active reports whether the transaction has met a fence.
func (t *Tracker) Active() bool { return len(t.guards) > 0 }

// Holds reports whether a guard is in place.
func (t *Tracker) Holds() bool {
	return slices.ContainsFunc(t.guards, func(g guardState) bool { return g.status == held })
}

// First returns the fence that names an active transaction in errors.
func (t *Tracker) First() fencedstore.Fence { return t.guards[0].fence }

// MarkUsed rules out a restart, which would undo writes that Before has not seen.
func (t *Tracker) MarkUsed() { t.pastPrologue = true }

// Before prepares the transaction for a text of the caller's, which has args.
func (t *Tracker) Before(ctx context.Context, text sqltext.Text, args ...any) error {
	if len(args) > 0 && !text.Prologue.Whole {
		text.Prologue = sqltext.Prologue{} // it could not run by itself
	}
	if text.Access != 0 {
		t.tx.NoteAccess(text.Access)
	}
	t.postponed = false
	if !text.Only(sqltext.RollbackTo) { // which may follow an error, and needs no guard
		if err := t.prepare(ctx, text.Prologue); err != nil {
			return err
		}
	}
	switch {
	case !text.Prologue.Whole:
		if text.Statements > 0 {
			t.pastPrologue = true
		}
	case !t.pastPrologue:
		t.prologue = append(t.prologue, Statement{text.Prologue.SQL, args})
	}
	if text.Has(sqltext.Savepoint) {
		t.hasSavepoint = true
	}
	if !text.Has(sqltext.RollbackTo) {
		return nil
	}
	t.dropSavepointGuards()
	if t.pending && !text.Prologue.Whole {
		return fmt.Errorf("%w: send ROLLBACK TO by itself", t.db.ErrSavepoint)
	}
	return nil
}

// prepare guards the transaction by the fences of ctx, unless next has to come first.
func (t *Tracker) prepare(ctx context.Context, next sqltext.Prologue) error {
	t.retireReleased()
	if err := t.join(ctx); err != nil {
		return err
	}
	if err := t.restartFor(ctx, next); err != nil {
		return err
	}
	if t.postponed = next.Whole && next.Early() && !t.guardRan; t.postponed {
		return nil
	}
	return t.guardPending(ctx)
}

// Covers reports whether a statement with ctx needs no further guard.
func (t *Tracker) Covers(ctx context.Context) bool { return t.join(ctx) == nil && !t.pending }

// After may follow a text that succeeded and left no rows to read. It puts a guard back that has
// made way for a prologue, so that a holder who pauses now can be evicted.
func (t *Tracker) After(ctx context.Context) error {
	if !t.postponed {
		return nil
	}
	return t.guardPending(ctx)
}

// BeforeCommit repeats the guards inside savepoints: SQL that Before has not seen may have dropped them.
func (t *Tracker) BeforeCommit(ctx context.Context) error {
	t.retireReleased()
	t.dropSavepointGuards()
	return t.guardPending(ctx)
}

// dropSavepointGuards marks every guard that was taken inside a savepoint as pending, since a
// rollback may have dropped it. Repeating a guard that is still held is harmless: it passes again.
func (t *Tracker) dropSavepointGuards() {
	if !t.hasSavepoint {
		return
	}
	for i, g := range t.guards {
		if g.status == held && g.inSavepoint {
			t.guards[i].status = pending
			t.pending = true
		}
	}
}

// retireReleased gives up dropped guards whose locks were released. The rollback that dropped a
// guard has also undone the work under it.
func (t *Tracker) retireReleased() {
	if !t.pending {
		return
	}
	for i, g := range t.guards {
		if g.status == pending && g.inSavepoint && g.lease != nil && g.lease.Released() {
			t.guards[i].status = retired
			t.revision = fencedstore.Revision{}
		}
	}
}

// join adds the fences of ctx as pending guards.
func (t *Tracker) join(ctx context.Context) error {
	if t.source == nil || fencedstore.RevisionOf(ctx) == t.revision {
		return nil
	}
	fs := t.source(ctx)
	for i, f := range fs.All {
		if t.hasSecretCopy(ctx, f) {
			continue
		}
		required := i < fs.Required()
		g := t.find(f)
		if g != nil && g.status != retired && (g.required || !required) {
			continue
		}
		if err := t.db.Package.CheckCall(ctx, "guard", f); err != nil {
			return err
		}
		if g == nil {
			g = t.add(f, fencedstore.LeaseOf(ctx, f))
		}
		g.status = pending
		g.required = required
		g.inSavepoint = false
		t.pending = true
		t.lease = fs.Lease
	}
	t.revision = fs.revision
	return nil
}

// hasSecretCopy reports whether f belongs to a DoTx, and t is its transaction. All fences of that
// call have one secret holder, and come first.
func (t *Tracker) hasSecretCopy(ctx context.Context, f fencedstore.Fence) bool {
	if !t.Active() || !bridge.IsForOneTx(fencedstore.LeaseOf(ctx, f)) {
		return false
	}
	f.Holder = t.First().Holder
	return t.find(f) != nil
}

func (t *Tracker) find(f fencedstore.Fence) *guardState {
	if len(t.guards) > 0 && t.guards[0].fence == f { // most transactions have no other
		return &t.guards[0]
	}
	if t.index == nil {
		t.index = make(map[fencedstore.Fence]int, len(t.guards))
		for i, g := range t.guards {
			t.index[g.fence] = i
		}
	}
	if i, ok := t.index[f]; ok {
		return &t.guards[i]
	}
	return nil
}

func (t *Tracker) add(f fencedstore.Fence, lease fencedstore.Lease) *guardState {
	t.index[f] = len(t.guards)
	t.guards = append(t.guards, guardState{fence: f, lease: lease})
	if lease != nil {
		t.hasLateLocks = true
		lateLocks.add(t, fencedstore.Tenure{Fence: f, Lease: lease})
	}
	return &t.guards[len(t.guards)-1]
}

// restartFor restarts the transaction if the prologue next has to run ahead of the guards. If other
// statements follow next in the same text, restartFor also runs next. The prologue then runs a
// second time, when the caller sends the whole text.
func (t *Tracker) restartFor(ctx context.Context, next sqltext.Prologue) error {
	if t.pastPrologue || !next.Early() || !t.Active() || (next.Whole && !t.guardRan) {
		return nil
	}
	if restarted, err := t.tx.Restart(ctx, next, t.prologue, t.hasSavepoint); !restarted || err != nil {
		return err
	}
	t.guardRan = false
	for i := range t.guards {
		t.guards[i].status = pending
		t.pending = true
	}
	if next.Whole {
		return nil
	}
	if next.Savepoints {
		t.hasSavepoint = true
	}
	if err := t.tx.Run(ctx, next.SQL); err != nil {
		t.pastPrologue = true
		return &StatementError{err}
	}
	return nil
}

func (t *Tracker) guardPending(ctx context.Context) error {
	if !t.pending {
		return nil
	}
	at := t.position()
	if fs := t.pendingFences(); !fs.None() {
		if err := t.tx.Guard(ctx, fs, at); errors.Is(err, ErrTxFailed) {
			return nil // the caller's statement will fail, too
		} else if err != nil {
			return err
		}
		t.guardRan = true
	}
	for i, g := range t.guards {
		if g.status == pending {
			t.guards[i].status = held
			t.guards[i].inSavepoint = at == InSavepoint
		}
	}
	t.pending = false
	return nil
}

func (t *Tracker) position() Position {
	switch {
	case t.hasSavepoint:
		return InSavepoint
	case t.pastPrologue || t.guardRan:
		return AtTopLevel
	}
	return AtStart
}

func (t *Tracker) pendingFences() Fences {
	var required, optional []fencedstore.Fence
	for _, g := range t.guards {
		switch {
		case g.status != pending:
		case g.required:
			required = append(required, g.fence)
		default:
			optional = append(optional, g.fence)
		}
	}
	return Fences{All: append(required, optional...), Optional: len(optional), Lease: t.lease}
}

// Close must be called when the transaction ends. It may be called again.
func (t *Tracker) Close() {
	if t.hasLateLocks {
		lateLocks.remove(t)
	}
}
