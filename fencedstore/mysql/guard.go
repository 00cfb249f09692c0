package mysql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
)

// applicable returns the fences of fs that guard a transaction here, sorted by resource: guards in
// opposite orders would deadlock through queued claims. It looks the optional fences up without
// locking, because locking a missing mark would block the first claims of other resources.
func (t *tx) applicable(ctx context.Context, fs txguard.Fences) ([]fencedstore.Fence, error) {
	if t.tables == nil {
		return nil, errNoDatabase
	}
	fences, optional := slices.Clone(fs.All[:fs.Required()]), fs.All[fs.Required():]
	marks, err := t.readMarks(ctx, optional, false)
	if err != nil {
		return nil, err
	}
	for i, f := range optional {
		if marks[i].id >= f.ID {
			fences = append(fences, f)
		}
	}
	slices.SortFunc(fences, func(a, b fencedstore.Fence) int { return cmp.Compare(a.Resource, b.Resource) })
	return fences, nil
}

// lock keeps fences the newest claims until the transaction ends, or returns a refusal.
func (t *tx) lock(ctx context.Context, fences []fencedstore.Fence, lease fencedstore.Lease) error {
	t.lastSent = time.Now()
	if err := t.limitIdle(ctx, t.dialect.idleLimit(lease)); err != nil {
		return err
	}
	marks, err := t.readMarks(ctx, fences, true)
	if err != nil {
		return err
	}
	return t.firstRefusal(ctx, fences, marks)
}

func (t *tx) firstRefusal(ctx context.Context, fences []fencedstore.Fence, marks []mark) error {
	for i, f := range fences {
		if marks[i].holder == "" {
			floor, err := t.tables.read(ctx, t.conn, f.Resource)
			if err != nil {
				return err
			}
			marks[i].id = floor.id // without the holder: a mark that was not locked guards nothing
		}
		if err := marks[i].refusal(f); err != nil {
			return err
		}
	}
	return nil
}

// readMarks returns the mark of each fence, zero where there is none. With lock, it also locks the
// marks and tags the connection. Each mark has a SELECT of its own, since IN can lock other rows.
func (t *tx) readMarks(ctx context.Context, fences []fencedstore.Fence, lock bool) ([]mark, error) {
	marks := make([]mark, len(fences))
	for first := 0; first < len(fences); first += maxUnion {
		var selects []string
		for i := first; i < min(first+maxUnion, len(fences)); i++ {
			tagging, locking := "0", ""
			if lock {
				tag := t.tables.tag(fences[i].Resource, "CONNECTION_ID()")
				t.tags, tagging, locking = append(t.tags, tag), "GET_LOCK("+tag+", 0)", " LOCK IN SHARE MODE"
			}
			selects = append(selects, fmt.Sprintf("(SELECT %d, fence_id, HEX(holder), %s, %s FROM %s WHERE resource = %s%s)",
				i, tagging, sessionColumns, t.tables.marks, literal(fences[i].Resource), locking))
		}
		query := strings.Join(selects, " UNION ALL ")
		if lock { // at serializable, MariaDB's default would let the guard take the transaction's snapshot
			query = "/*M!110602 SET STATEMENT innodb_snapshot_isolation = OFF FOR */ " + query
		}
		rows, err := t.conn.QueryAll(ctx, query)
		if err != nil {
			return nil, asSetupError(err)
		}
		for _, row := range rows {
			if err := checkSession(row[4:]); err != nil {
				return nil, err
			}
			marks[number(row[0])] = mark{number(row[1]), row[2]}
		}
	}
	return marks, nil
}

// Guard implements [txguard.Tx].
func (t *tx) Guard(ctx context.Context, fs txguard.Fences, at txguard.Position) error {
	t.inDoubt = t.inDoubt || at != txguard.AtStart // the wrapper does not watch statements without a fence
	if err := t.settle(ctx); err != nil {
		return err
	}
	fences, err := t.applicable(ctx, fs)
	if err == nil {
		err = t.lock(ctx, fences, fs.Lease)
	}
	if hasCode(err, codeSnapshot) || err == nil && at != txguard.AtStart {
		err = t.checkSnapshot(ctx, fences, err)
	}
	if errors.Is(err, ErrReadOnly) {
		t.conn.Discard()
	}
	return wrapGuardError(ctx, fs, err)
}

// checkSnapshot refuses a transaction whose plain reads do not see the claims of fences: it would
// miss the last holder's writes too. conflict is the error with which the server has rolled the
// transaction back for that reason, or nil.
func (t *tx) checkSnapshot(ctx context.Context, fences []fencedstore.Fence, conflict error) error {
	marks, err := t.readMarks(ctx, fences, false)
	if hasCode(err, codeSnapshot) && conflict == nil { // at serializable, a plain read locks too
		return t.checkSnapshot(ctx, fences, err)
	}
	if err != nil {
		return err
	}
	refusal := t.firstRefusal(ctx, fences, marks)
	if conflict != nil && refusal != nil { // these marks are current
		return refusal
	}
	if _, _, missed := guard.AsRefusal(refusal); missed || conflict != nil {
		return pkg.Invalid("transaction", "has a snapshot that is older than its lock, so it cannot see what the last holder wrote:"+
			" take the lock before beginning the transaction, or use sql.LevelReadCommitted")
	}
	return refusal
}

// wrapGuardError wraps err, which may be nil, of a guard of fs.
func wrapGuardError(ctx context.Context, fs txguard.Fences, err error) error {
	if f, _, refused := guard.AsRefusal(err); refused {
		return guard.ExplainReleased(ctx, f, fencedstore.ReportWrite(ctx, err))
	}
	if err == nil || errors.Is(err, fencedstore.ErrInvalidArgument) {
		return err
	}
	return pkg.Wrap(ctx, "guard", fs.First(), err)
}
