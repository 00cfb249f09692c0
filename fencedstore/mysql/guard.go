package mysql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/mysql/internal/sqlscan"
	"github.com/fenced-go/fenced/internal/refusals"
)

// readApplicable returns the optional fences that apply to this database. A fence applies if it, or
// a newer fence for its resource, was claimed here.
func (t *tx) readApplicable(ctx context.Context, optional []fencedstore.Fence) ([]fencedstore.Fence, error) {
	// Read without locking. Locking a missing row takes a gap lock, which would block the first
	// claims of other resources.
	marks, err := t.readOptionalMarks(ctx, optional, false)
	return filterApplicable(optional, marks), err
}

// readOptionalMarks is readMarks for fences that may have nothing to do with this database. A database
// without fenced's tables has no marks.
func (t *tx) readOptionalMarks(ctx context.Context, optional []fencedstore.Fence, lock bool) ([]mark, error) {
	marks, err := t.readMarks(ctx, optional, lock)
	if hasCode(err, codeNoTable) {
		return make([]mark, len(optional)), nil
	}
	return marks, err
}

// filterApplicable drops the fences that were never claimed in this database, as shown by a mark
// that is missing or below the fence's ID. marks[i] is the mark for optional[i].
func filterApplicable(optional []fencedstore.Fence, marks []mark) (fences []fencedstore.Fence) {
	for i, m := range marks {
		if m.id >= optional[i].ID {
			fences = append(fences, optional[i])
		}
	}
	return fences
}

// startGuard sets the transaction's idle timeout, and then guards it with the given fences. lease
// may be nil.
func (t *tx) startGuard(ctx context.Context, fences []fencedstore.Fence, lease fencedstore.Lease) error {
	t.lastSent = time.Now()
	if err := t.limitIdle(ctx, t.dialect.idleLimit(lease)); err != nil {
		return err
	}
	return t.lockMarks(ctx, fences)
}

// lockMarks checks that each fence is the newest claim, and takes a shared lock on its row. The
// locks block newer claims until the transaction ends. Rows are locked in sorted order, to avoid
// deadlocks with other guards and waiting claims.
func (t *tx) lockMarks(ctx context.Context, fences []fencedstore.Fence) error {
	fences = slices.SortedFunc(slices.Values(fences), func(a, b fencedstore.Fence) int { return cmp.Compare(a.Resource, b.Resource) })
	marks, err := t.readMarks(ctx, fences, true)
	if err != nil {
		return err
	}
	return t.firstRefusal(ctx, fences, marks)
}

func (t *tx) firstRefusal(ctx context.Context, fences []fencedstore.Fence, marks []mark) error {
	for i, f := range fences {
		if marks[i].holder == "" {
			// The resource had no row to lock, so f must be refused. This read only decides whether
			// the error is "stale" or "not claimed".
			floor, err := t.tables.readMark(ctx, t.conn, f.Resource)
			if err != nil {
				return err
			}
			// Copy only the ID, and not the holder. If f was claimed just now, the holder would
			// match, and we would accept f without holding a row lock.
			marks[i].id = floor.id
		}
		if err := marks[i].refusal(f); err != nil {
			return err
		}
	}
	return nil
}

// readMarks returns the mark for each fence's resource, or a zero mark if there is none. If lock is
// true, it also locks the rows.
func (t *tx) readMarks(ctx context.Context, fences []fencedstore.Fence, lock bool) ([]mark, error) {
	if t.tables == nil {
		return nil, errNoDatabase
	}
	marks := make([]mark, len(fences))
	for first := 0; first < len(fences); first += maxUnion {
		var selects []string
		for i := first; i < min(first+maxUnion, len(fences)); i++ {
			tagging := "0"
			locking := ""
			if lock {
				// Also take a named lock, by which a successor can find and evict this connection.
				tag := t.tables.tag(fences[i].Resource, "CONNECTION_ID()")
				t.tags = append(t.tags, tag)
				tagging = "GET_LOCK(" + tag + ", 0)"
				locking = " LOCK IN SHARE MODE"
			}
			// Use one SELECT per row, because WHERE resource IN (...) can lock other rows.
			selects = append(selects, fmt.Sprintf("(SELECT %d, fence_id, HEX(holder), %s, %s FROM %s WHERE resource = %s%s)",
				i, tagging, sessionColumns, t.tables.marks, literal(fences[i].Resource), locking))
		}
		t.overwritten = sqlscan.AllDiagnostics
		rows, err := t.conn.QueryAll(ctx, noSnapshotIsolation+union(selects))
		if err != nil {
			return nil, asSetupError(err)
		}
		for _, row := range rows {
			if err := checkSession(row[4:]); err != nil {
				return nil, err
			}
			marks[parseInt(row[0])] = mark{parseInt(row[1]), row[2]}
		}
	}
	return marks, nil
}

// noSnapshotIsolation is a statement prefix that turns off MariaDB's snapshot isolation. MySQL
// ignores the prefix. With snapshot isolation, the guard's locking read would misbehave:
//   - If the transaction has no snapshot yet, the read would take one ahead of the user's queries.
//   - If the snapshot is older than the mark, the read would fail.
const noSnapshotIsolation = "/*M!110602 SET STATEMENT innodb_snapshot_isolation = OFF FOR */ "

// wrapGuardError converts a guard's error for the caller, and reports a refusal to observers. first
// is the fence to name in the message of other failures. err may be nil.
func wrapGuardError(ctx context.Context, first fencedstore.Fence, err error) error {
	if misuse := txguard.AsBesideTxError(ctx, pkg, err); misuse != nil {
		return misuse
	}
	if f, _, refused := refusals.As(err); refused {
		return storekit.ExplainReleased(ctx, f, fencedstore.ReportWrite(ctx, err))
	}
	if err == nil || errors.Is(err, fencedstore.ErrInvalidArgument) {
		return err
	}
	return pkg.Wrap(ctx, "guard", first, err)
}
