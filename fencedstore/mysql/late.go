package mysql

import (
	"context"
	"errors"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
)

// Guard implements [txguard.Tx]. It leaves to catchUp whatever needs a plain read. That read would
// take the snapshot ahead of the caller's own, and hide commits that the caller's row locks wait for.
func (t *tx) Guard(ctx context.Context, fs txguard.Fences, at txguard.Position) error {
	if at != txguard.AtStart { // the wrapper does not watch statements without a fence
		t.inDoubt = true
	}
	if err := t.settle(ctx); err != nil {
		return err
	}
	required, optional := fs.All[:fs.Required()], fs.All[fs.Required():]
	t.postponed = append(t.postponed, optional...)
	if at != txguard.AtStart {
		t.unseen = append(t.unseen, required...)
	}
	return t.wrapLateError(ctx, fs.First(), t.lock(ctx, required, fs.Lease))
}

// catchUp completes the guards that joined the open transaction. It runs just ahead of the caller's
// first plain read, or else of the commit.
func (t *tx) catchUp(ctx context.Context) error {
	first := slices.Concat(t.unseen, t.postponed)[0]
	applicable, err := t.applicable(ctx, t.postponed)
	if err == nil {
		err = t.checkSnapshot(ctx, t.unseen)
	}
	if err == nil {
		err = t.lockMarks(ctx, applicable)
	}
	t.unseen = nil
	t.postponed = nil
	return t.wrapLateError(ctx, first, err)
}

func (t *tx) isBehind() bool { return len(t.unseen)+len(t.postponed) > 0 }

// checkSnapshot refuses a transaction whose plain reads do not see the claims of fences, which it
// has locked. They would miss the last holder's writes too.
func (t *tx) checkSnapshot(ctx context.Context, fences []fencedstore.Fence) error {
	marks, err := t.readMarks(ctx, fences, false)
	if err != nil {
		return err
	}
	err = t.firstRefusal(ctx, fences, marks)
	if _, _, missed := guard.AsRefusal(err); missed {
		return pkg.Invalid("transaction", "has a snapshot that is older than its lock, so it cannot see what the last holder wrote:"+
			" take the lock before beginning the transaction, or use sql.LevelReadCommitted")
	}
	return err
}

func (t *tx) wrapLateError(ctx context.Context, f fencedstore.Fence, err error) error {
	if errors.Is(err, ErrReadOnly) {
		t.conn.DiscardReadOnly()
	}
	return wrapGuardError(ctx, f, err)
}
