package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/protect"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/rowmode"
)

// RowTable is a table in row mode: each of its rows is a resource and carries its own
// mark, in the columns that [FenceRows] adds. A write raises the mark of its row, and
// needs neither a claim before it nor a guard. Row mode is advanced use, and weaker
// than a guard: docs/protected-tables.md says when it is enough.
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
	table *rowmode.Table
}

// Rows returns the table whose rows are told apart by the columns of key, which
// must be unique together and never NULL. It sends nothing.
func (s *Store) Rows(table pgx.Identifier, key ...string) (*RowTable, error) {
	t, err := rowmode.New(s.db, s.database, table, key)
	if err != nil {
		return nil, err
	}
	return &RowTable{t}, nil
}

// Claim raises the row's mark to f and changes nothing else. A holder whose writes depend
// on what it reads claims first: from then on no older holder changes the row. The mark
// of a deleted row is raised, too, before it is reported as ErrNotFound. Like
// [Store.Claim] it is durable even where the session has synchronous_commit off.
func (t *RowTable) Claim(ctx context.Context, f fencedstore.Fence, key ...any) error {
	return t.table.Claim(ctx, f, key)
}

// Update sets columns of a row to values. It returns false when the database left the row
// as it was, which a trigger or a rule of the table can do. A trigger or rule that writes
// the row itself and suppresses the statement looks the same.
func (t *RowTable) Update(ctx context.Context, f fencedstore.Fence, set map[string]any, key ...any) (bool, error) {
	return t.table.Update(ctx, f, set, key)
}

// Upsert inserts a row or sets its columns, and brings a deleted one back. Columns
// that are not set keep their values, even those from before the deletion: set
// every column that the new row should not inherit. It returns false when the
// database left the row as it was. The key needs a unique index, and is written as
// given, also where it is an identity column. Where there is no row there is no mark:
// of two holders that insert, the older is refused only if it comes second.
func (t *RowTable) Upsert(ctx context.Context, f fencedstore.Fence, set map[string]any, key ...any) (bool, error) {
	return t.table.Upsert(ctx, f, set, key)
}

// Delete marks a row as deleted but keeps it, and so its mark: otherwise an older holder
// could insert it again. Readers have to leave out rows whose fence_deleted is set. It
// returns false when the row was deleted already.
func (t *RowTable) Delete(ctx context.Context, f fencedstore.Fence, key ...any) (bool, error) {
	return t.table.Delete(ctx, f, key)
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
	wait, err := opts.lockTimeoutOnly(db, table)
	if err != nil {
		return err
	}
	return protect.Alter(ctx, db, pgerr.Call("fence rows of "+table), pgsql.FenceRows(table, wait))
}
