package postgres

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

// RowTable is a table in row mode: each of its rows is a resource and carries its own
// mark, in the columns that [FenceRows] adds. A write raises the mark of its row, and
// needs neither a claim before it nor a guard. See "Row mode" in the package
// documentation for when that is enough.
//
// Every call is one statement, one transaction and one round trip; for several writes in
// one transaction, use SQL. A fence older than the row's is a *[fencedstore.StaleError],
// an equal one of another holder a *[fencedstore.FenceReusedError]; a row that is not
// there, or is marked as deleted, is a [fencedstore.ErrNotFound]. Without an error, the
// returned bool says whether anything was changed: false means that the row was found and
// left as it was, see the calls. ErrInvalidFence and [fencedstore.ErrInvalidArgument] are
// returned before anything is sent; an answer that did not arrive is an
// ErrUnknownOutcome, after which the same call may be made again. Every other error means
// that nothing was changed. The fence's Resource is the caller's name for the row, and
// not sent.
//
// Where the session has synchronous_commit off, a crash of the server can undo the last
// writes together with the marks that they set: older holders may then write to those
// rows again. Call [RowTable.Claim] for a mark that survives a crash.
//
// A RowTable is safe for concurrent use where its [Store] is.
type RowTable struct {
	store *Store
	table string
	key   []string
}

// Rows returns the table whose rows are told apart by the columns of key, which
// must be unique together and never NULL. It sends nothing.
func (s *Store) Rows(table pgx.Identifier, key ...string) (*RowTable, error) {
	if len(table) == 0 || slices.Contains(table, "") {
		return nil, invalid("table", "is empty")
	}
	if len(key) == 0 || slices.Contains(key, "") {
		return nil, invalid("key", "is empty")
	}
	for i, column := range key {
		if slices.Contains(key[:i], column) || isMark(column) {
			return nil, invalid("key", fmt.Sprintf("has the column %q, which cannot be", column))
		}
	}
	return &RowTable{store: s, table: table.Sanitize(), key: slices.Clone(key)}, nil
}

// Claim raises the row's mark to f and changes nothing else. A holder whose writes depend
// on what it reads claims first: from then on no older holder changes the row. The mark
// of a deleted row is raised, too, before it is reported as ErrNotFound. Like
// [Store.Claim] it is durable even where the session has synchronous_commit off.
func (t *RowTable) Claim(ctx context.Context, f fencedstore.Fence, key ...any) error {
	st, err := t.statement(f, nil, key)
	if err != nil {
		return err
	}
	r, err := t.run(ctx, "claim", f, t.update("", durable), st.args)
	switch {
	case err != nil:
		return err
	case r.deleted:
		return fencedstore.ErrNotFound
	case r.changed == 0:
		return fmt.Errorf("postgres: claim with %v: %w", f, errSuppressed)
	}
	return nil
}

// errSuppressed is about a row that a trigger or a rule of the table kept from changing.
var errSuppressed = errors.New("the database left the row as it was")

// Update sets columns of a row to values. It returns false when the database left the row
// as it was, which a trigger or a rule of the table can do. A trigger or rule that writes
// the row itself and suppresses the statement looks the same.
func (t *RowTable) Update(ctx context.Context, f fencedstore.Fence, set map[string]any, key ...any) (bool, error) {
	if len(set) == 0 {
		return false, invalid("set", "is empty: use Claim")
	}
	st, err := t.statement(f, set, key)
	if err != nil {
		return false, err
	}
	r, err := t.run(ctx, "update", f, t.update(st.assignments(), "not fence_deleted"), st.args)
	if err == nil && r.deleted {
		err = fencedstore.ErrNotFound
	}
	return err == nil && r.changed > 0, err
}

// Upsert inserts a row or sets its columns, and brings a deleted one back. Columns
// that are not set keep their values, even those from before the deletion: set
// every column that the new row should not inherit. It returns false when the
// database left the row as it was. The key needs a unique index, and is written as
// given, also where it is an identity column. Where there is no row there is no mark:
// of two holders that insert, the older is refused only if it comes second.
func (t *RowTable) Upsert(ctx context.Context, f fencedstore.Fence, set map[string]any, key ...any) (bool, error) {
	st, err := t.statement(f, set, key)
	if err != nil {
		return false, err
	}
	r, err := t.run(ctx, "upsert", f, t.upsert(st), st.args)
	return err == nil && r.changed > 0, err
}

// Delete marks a row as deleted but keeps it, and so its mark: otherwise an older holder
// could insert it again. Readers have to leave out rows whose fence_deleted is set. It
// returns false when the row was deleted already.
func (t *RowTable) Delete(ctx context.Context, f fencedstore.Fence, key ...any) (bool, error) {
	st, err := t.statement(f, nil, key)
	if err != nil {
		return false, err
	}
	r, err := t.run(ctx, "delete", f, t.update("fence_deleted = true, ", "true"), st.args)
	return err == nil && !r.deleted && r.changed > 0, err
}

// found is what a statement says of its row.
type found struct {
	rows    int64 // 0 or 1
	deleted bool  // it was, before
	changed int64
}

// run sends one statement.
func (t *RowTable) run(ctx context.Context, op string, f fencedstore.Fence, sql string, args []any) (found, error) {
	if err := begun(ctx, op, f); err != nil {
		return found{}, err
	}
	ss, err := t.store.session(ctx)
	if err != nil {
		return found{}, failed(ctx, op, f, err)
	}
	defer ss.release()
	var r found
	var scan error
	err = ss.retried(ctx, func() error {
		b := &pgx.Batch{}
		b.Queue(sql, args...)
		br := ss.SendBatch(ctx, b)
		scan = br.QueryRow().Scan(&r.rows, &r.deleted, &r.changed)
		return br.Close()
	})
	if err == nil {
		err = replicated(ss.conn)
	}
	switch {
	case err != nil:
		return found{}, outcome(ctx, op, f, refused(f, err), ss.sent())
	case scan != nil:
		return found{}, failed(ctx, op, f, scan)
	case r.rows == 0:
		return found{}, fencedstore.ErrNotFound
	}
	return r, nil
}

// FenceRows prepares a table for row mode. It adds the columns fence_id (the row's mark,
// or 0), fence_holder (the SHA-256 of its holder) and fence_deleted; a constraint; and
// triggers that refuse, whoever writes, to lower a mark, to share one with another
// holder, and to remove a row. It may be called again. Columns of these names that have
// other types are the server's error 42804.
//
// Later partitions are covered, too, except that their TRUNCATE is refused only once
// FenceRows was called again; a partition that is detached loses the triggers. A
// partitioned table with the triggers cannot be attached to another one (42710): in one
// transaction, drop its triggers a_fence_mark_all and a_fence_keep_all, and attach it. A
// change that would move a row to another partition is refused (23001), because
// PostgreSQL removes the row from its old partition: SET LOCAL fencedstore.purge = on
// lets a transaction move rows, with their marks, and remove rows.
//
// A table from which others inherit is refused (55000), because its triggers do not apply
// to their rows. If a table inherits from it later, the marks of that table's rows are
// not enforced.
//
// Call it as the table's owner, in a migration; in SQL it is fencedstore.fence_rows. It
// waits for the transactions that use the table for at most opts.LockTimeout, the only
// option that may be set. No row is read or rewritten. Errors are those of [Protect].
func FenceRows(ctx context.Context, db Execer, table string, opts *ProtectOptions) error {
	wait, err := waitOption(db, table, opts)
	if err != nil {
		return err
	}
	return alter(ctx, db, "fence rows of "+table, fenceRowsSQL, table, wait)
}

// rowStatement is what the statements of a call have in common. Its arguments
// are the fence's ID, its holder, the key, and the values.
type rowStatement struct {
	columns []string // that are set, sorted
	first   int      // the parameter of the first of them
	args    []any
}

func (t *RowTable) statement(f fencedstore.Fence, set map[string]any, key []any) (*rowStatement, error) {
	if len(key) != len(t.key) {
		return nil, invalid("key", fmt.Sprintf("has %d values, and the table's %d columns", len(key), len(t.key)))
	}
	st := &rowStatement{columns: slices.Sorted(maps.Keys(set)), first: 3 + len(key)}
	st.args = append([]any{f.ID, secret{[]byte(f.Holder)}}, key...)
	for _, column := range st.columns {
		if column == "" || isMark(column) || slices.Contains(t.key, column) {
			return nil, invalid("set", fmt.Sprintf("has the column %q, which is not the caller's", column))
		}
		st.args = append(st.args, set[column])
	}
	return st, nil
}

// isMark reports whether a column is one of row mode's own.
func isMark(column string) bool {
	return column == "fence_id" || column == "fence_holder" || column == "fence_deleted"
}
