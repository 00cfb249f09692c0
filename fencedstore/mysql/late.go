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
	"github.com/fenced-go/fenced/internal/refusals"
)

// Guard implements [txguard.Tx]. It leaves to runDelayedChecks whatever needs a plain read. That read would
// take the snapshot ahead of the caller's own, and hide commits that the caller's row locks wait for.
func (t *tx) Guard(ctx context.Context, fs txguard.Fences, at txguard.Position) error {
	t.limitCommitAndRollback()
	if at != txguard.AtStart { // the wrapper does not watch statements without a fence
		t.mayHaveEnded = true
	}
	if err := t.checkOpen(ctx); err != nil {
		return err
	}
	required, optional := fs.All[:fs.Required()], fs.All[fs.Required():]
	t.lateOptional = append(t.lateOptional, optional...)
	if at != txguard.AtStart {
		t.lateRequired = append(t.lateRequired, required...)
		t.noteAcquiredAfterBegin(ctx, optional)
	}
	return t.wrapLateError(ctx, fs.First(), t.startGuard(ctx, required, fs.Lease))
}

// runDelayedChecks completes the guards that joined the open transaction. It runs just ahead of the caller's
// first plain read, or else of the commit.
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

// noteAcquiredAfterBegin notes the optional fences whose claims may be newer than the snapshot, and a store that
// can look for them. The order in ctx says nothing about the age of a fence.
func (t *tx) noteAcquiredAfterBegin(ctx context.Context, optional []fencedstore.Fence) {
	if len(optional) == 0 || t.isolation == sql.LevelReadCommitted {
		return
	}
	t.store = cmp.Or(t.store, t.storeIn(ctx))
	for _, f := range optional {
		if lease := fencedstore.LeaseOf(ctx, f); !bridge.AcquiredBefore(lease, t.began) {
			t.maybeAfterBegin = append(t.maybeAfterBegin, fencedstore.Tenure{Fence: f, Lease: lease})
		}
	}
}

// storeIn returns a store of the locks of ctx that claims through the connector of s, or nil.
func (s *session) storeIn(ctx context.Context) *SQLStore {
	for _, tenure := range slices.Concat(fencedstore.Tenures(ctx)) {
		if tenure.Lease == nil {
			continue
		}
		for _, claimer := range tenure.Lease.Stores() {
			store, ok := claimer.(*SQLStore)
			if ok && store.handle.Connector() == s.conn.Connector() {
				return store
			}
		}
	}
	return nil
}

// hiddenClaims returns the fences that apply in this database, although the snapshot does not show
// that. shown has the snapshot's mark of each postponed fence. Only a second connection can read newer
// marks without locking them.
func (t *tx) hiddenClaims(ctx context.Context, shown []mark) ([]fencedstore.Fence, error) {
	var missing []fencedstore.Fence
	for _, tenure := range t.maybeAfterBegin {
		old := shown[slices.Index(t.lateOptional, tenure.Fence)]
		wasClaimedHere := old.holder != ""
		if old.id < tenure.Fence.ID && (wasClaimedHere || t.mayHaveNewMark(tenure.Lease)) {
			missing = append(missing, tenure.Fence)
		}
	}
	if len(missing) == 0 {
		return nil, nil
	}
	marks, err := t.readMarksOnSecondConn(ctx, missing)
	if err != nil {
		// A locking read sees past the snapshot too, but may block claims until the transaction ends.
		marks, err = t.readMarks(ctx, missing, true)
	}
	return filterApplicable(missing, marks), err
}

// mayHaveNewMark reports whether a fence may have been claimed here since the transaction began.
// Without a lease, nothing is known about its stores.
func (t *tx) mayHaveNewMark(lease fencedstore.Lease) bool {
	return lease == nil || mayClaimInMySQL(lease) || claimsByHand.Load() != t.claimsByHand
}

// secondConnTimeout limits how long a transaction depends on a second connection.
const secondConnTimeout = time.Second

// readMarksOnSecondConn is readMarks on a second connection.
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
		if current.holder != "" { // not the floor
			marks[i] = current.mark
		}
	}
	return marks, nil
}

// secondConn returns another connection to the transaction's database. Only a store knows the pool,
// and an exhausted pool may be waiting for this transaction.
func (t *tx) secondConn(ctx context.Context) (*claimpool.SQLConn, func(), error) {
	const lane = claimpool.GroupLane // the other lane may have a claim that waits for this transaction
	if t.store == nil || t.store.pool.Exhausted() {
		return claimpool.AcquireSQLSpare(ctx, t.conn.Connector(), lane)
	}
	return claimpool.Acquire(ctx, t.store.pool, lane)
}

func (t *tx) hasDelayedChecks() bool { return len(t.lateRequired)+len(t.lateOptional) > 0 }

// checkSnapshot refuses a transaction whose plain reads do not see the claims of fences, which it
// has locked. They would miss the last holder's writes too.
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
