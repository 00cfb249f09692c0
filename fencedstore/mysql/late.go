package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/claimpool"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/internal/bridge"
	"github.com/fenced-go/fenced/internal/lockedcall"
	"github.com/fenced-go/fenced/internal/refusals"
)

// Guard implements [txguard.Tx]. It adds fences to a transaction that is already open.
func (t *tx) Guard(ctx context.Context, fs txguard.Fences, at txguard.Position) error {
	t.limitCommitAndRollback()
	if at != txguard.AtStart { // an earlier unguarded statement may have ended the transaction unnoticed
		t.mayHaveEnded = true
	}
	if err := t.checkOpen(ctx); err != nil {
		return err
	}
	required, optional := fs.All[:fs.Required()], fs.All[fs.Required():]
	if len(optional) > 0 && lockedcall.IsAdopted(ctx) {
		// The write may have no other fence. A delayed guard would let it lock rows where no successor
		// can evict it, and a protected table would refuse it. So accept the gap lock of a locking read.
		marks, err := t.readOptionalMarks(ctx, optional, true)
		if err != nil {
			return t.wrapLateError(ctx, fs.First(), err)
		}
		required = slices.Concat(required, filterApplicable(optional, marks))
		optional = nil
		fs.Recent = nil
	}
	// Leave the checks that need a non-locking read to runDelayedChecks. Reading now would take the
	// transaction's snapshot early, and the user's later SELECTs could see outdated data.
	t.lateOptional = append(t.lateOptional, optional...)
	if at != txguard.AtStart {
		t.lateRequired = append(t.lateRequired, required...)
		t.noteAcquiredAfterBegin(ctx, fs.Recent)
	}
	return t.wrapLateError(ctx, fs.First(), t.startGuard(ctx, required, fs.Lease))
}

// runDelayedChecks finishes checking the fences that were added after BEGIN.
//
// Its reads take the transaction's snapshot. To avoid changing what the user sees, call it only
// just before a user's query that would take the snapshot anyway, or before the commit.
func (t *tx) runDelayedChecks(ctx context.Context) error {
	first := slices.Concat(t.lateRequired, t.lateOptional)[0]
	err := t.completeGuards(ctx)
	t.lateRequired = nil
	t.lateOptional = nil
	t.maybeAfterBegin = nil
	return t.wrapLateError(ctx, first, err)
}

func (t *tx) completeGuards(ctx context.Context) error {
	shown, err := t.readMarks(ctx, t.lateOptional, false)
	if err != nil {
		return err
	}
	applicable := filterApplicable(t.lateOptional, shown)
	hidden, err := t.hiddenClaims(ctx, shown)
	if err != nil {
		return err
	}
	if err := t.checkSnapshot(ctx, t.lateRequired); err != nil {
		return err
	}
	if err := t.lockMarks(ctx, slices.Concat(applicable, hidden)); err != nil {
		return err
	}
	return t.checkSnapshot(ctx, hidden)
}

// noteAcquiredAfterBegin records the fences whose locks may have been acquired after BEGIN. If the
// transaction's snapshot is too old to show their claims, hiddenClaims looks them up later.
func (t *tx) noteAcquiredAfterBegin(ctx context.Context, recent []txguard.Lock) {
	if len(recent) == 0 || t.isolation == sql.LevelReadCommitted {
		return
	}
	t.store = cmp.Or(t.store, t.storeIn(ctx))
	t.maybeAfterBegin = append(t.maybeAfterBegin, recent...)
}

// storeIn searches the locks in ctx for a store that uses the same connector as s. It returns nil
// if there is none.
func (s *session) storeIn(ctx context.Context) *SQLStore {
	for _, tenure := range slices.Concat(fencedstore.Tenures(ctx)) {
		origin, _ := bridge.OriginOf(ctx, tenure)
		for _, claimer := range origin.Stores {
			store, ok := claimer.(*SQLStore)
			if ok && store.handle.Connector() == s.conn.Connector() {
				return store
			}
		}
	}
	return nil
}

// hiddenClaims returns the fences that were claimed in this database too recently for the
// transaction's snapshot to show it. shown[i] is the mark that the snapshot shows for
// t.lateOptional[i].
func (t *tx) hiddenClaims(ctx context.Context, shown []mark) ([]fencedstore.Fence, error) {
	var missing []fencedstore.Fence
	for _, lock := range t.maybeAfterBegin {
		old := shown[slices.Index(t.lateOptional, lock.Fence)]
		wasClaimedHere := old.holder != ""
		if old.id < lock.Fence.ID && (wasClaimedHere || lock.MayBeHere()) {
			missing = append(missing, lock.Fence)
		}
	}
	if len(missing) == 0 {
		return nil, nil
	}
	marks, err := t.readMarksOnSecondConn(ctx, missing)
	if err != nil {
		// Fall back to a locking read, which sees the current marks despite the snapshot. Its locks
		// may block claims until the transaction ends.
		marks, err = t.readMarks(ctx, missing, true)
	}
	return filterApplicable(missing, marks), err
}

// secondConnTimeout limits how long an open transaction waits for readMarksOnSecondConn.
const secondConnTimeout = time.Second

// readMarksOnSecondConn reads the current mark for each fence, without locking. Using a second
// connection lets it see claims that are newer than the transaction's snapshot.
func (t *tx) readMarksOnSecondConn(ctx context.Context, fences []fencedstore.Fence) ([]mark, error) {
	ctx, cancel := context.WithTimeout(ctx, secondConnTimeout)
	defer cancel()
	sqlConn, release, err := t.secondConn(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	c := &conn{SQLConn: sqlConn}
	marks := make([]mark, len(fences))
	for i, f := range fences {
		current, err := t.tables.readMark(ctx, c, f.Resource)
		if err != nil {
			return nil, err
		}
		if current.holder != "" { // a resource without a mark keeps the zero value
			marks[i] = current.mark
		}
	}
	return marks, nil
}

// secondConn returns another connection to the transaction's database. It prefers the pool of
// t.store, and falls back to a spare connection outside the pool.
func (t *tx) secondConn(ctx context.Context) (*claimpool.SQLConn, func(), error) {
	// lane selects one of two spare connections. Claims use the other one (SingleLane), and a claim
	// may be holding it while it waits for this very transaction.
	const lane = claimpool.GroupLane
	// Do not wait for an exhausted pool, whose users may all be waiting for this transaction.
	if t.store == nil || t.store.pool.Exhausted() {
		return claimpool.AcquireSQLSpare(ctx, t.conn.Connector(), lane)
	}
	return claimpool.Acquire(ctx, t.store.pool, lane)
}

func (t *tx) hasDelayedChecks() bool { return len(t.lateRequired)+len(t.lateOptional) > 0 }

// checkSnapshot fails if any of the fences was claimed after the transaction took its snapshot.
// Such a snapshot could miss the previous holder's last writes. The caller must already have locked
// the fences' rows.
func (t *tx) checkSnapshot(ctx context.Context, fences []fencedstore.Fence) error {
	marks, err := t.readMarks(ctx, fences, false)
	if err != nil {
		return err
	}
	err = t.firstRefusal(ctx, fences, marks)
	if refusals.Is(err) {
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
