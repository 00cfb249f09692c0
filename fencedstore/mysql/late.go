package mysql

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/internal/lockorder"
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
		t.noteNewer(ctx, optional)
	}
	return t.wrapLateError(ctx, fs.First(), t.lock(ctx, required, fs.Lease))
}

// catchUp completes the guards that joined the open transaction. It runs just ahead of the caller's
// first plain read, or else of the commit.
func (t *tx) catchUp(ctx context.Context) error {
	first := slices.Concat(t.unseen, t.postponed)[0]
	err := t.completeGuards(ctx)
	t.unseen = nil
	t.postponed = nil
	t.newer = nil
	return t.wrapLateError(ctx, first, err)
}

func (t *tx) completeGuards(ctx context.Context) error {
	applicable, err := t.applicable(ctx, t.postponed)
	if err != nil {
		return err
	}
	hidden, err := t.hiddenClaims(ctx, applicable)
	if err != nil {
		return err
	}
	if err := t.checkSnapshot(ctx, t.unseen); err != nil {
		return err
	}
	if err := t.lockMarks(ctx, slices.Concat(applicable, hidden)); err != nil {
		return err
	}
	return t.checkSnapshot(ctx, hidden)
}

// noteNewer notes the optional fences that a MySQL store may have claimed after the snapshot.
func (t *tx) noteNewer(ctx context.Context, optional []fencedstore.Fence) {
	for _, f := range optional {
		lease := fencedstore.LeaseOf(ctx, f)
		if lease == nil || lockorder.AcquiredBefore(lease, t.began) {
			continue
		}
		for _, claimer := range lease.Stores() {
			if store, ok := claimer.(*SQLStore); ok {
				if t.newer == nil {
					t.newer = make(map[*SQLStore][]fencedstore.Fence)
				}
				t.newer[store] = append(t.newer[store], f)
			}
		}
	}
}

// hiddenClaims returns the fences that were claimed in this database, but are not among those that
// the snapshot shows.
func (t *tx) hiddenClaims(ctx context.Context, shown []fencedstore.Fence) (hidden []fencedstore.Fence, err error) {
	for store, fences := range t.newer {
		fences = slices.DeleteFunc(fences, func(f fencedstore.Fence) bool { return slices.Contains(shown, f) })
		if len(fences) == 0 {
			continue
		}
		same, err := t.sharesDatabase(ctx, store)
		if err != nil {
			return nil, err
		}
		if same {
			hidden = append(hidden, fences...)
		}
	}
	return hidden, nil
}

// sharesDatabase reports whether store claims in the transaction's database. Shards may have the
// same name, so the transaction takes a random named lock, and the store looks for it.
func (t *tx) sharesDatabase(ctx context.Context, store *SQLStore) (bool, error) {
	if other := store.tables.Load(); other != nil && other.database != t.tables.database {
		return false, nil
	}
	token := rand.Text()
	tag := t.tables.tag(token, "0")
	t.tags = append(t.tags, tag)
	if err := t.conn.Run(ctx, "DO GET_LOCK("+tag+", 0)"); err != nil {
		return false, err
	}
	return withConn(ctx, store, "find the database of an inner lock", func(c *conn) (bool, error) {
		rows, err := c.QueryAll(ctx, "SELECT IS_USED_LOCK("+c.tag(token, "0")+") LIMIT 1")
		return err == nil && rows[0][0] != "", err
	})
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
