package txguard

import (
	"context"
	"errors"

	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
)

var (
	// ErrRolledBack says that a guarded transaction was rolled back instead of committed, for
	// example because a guard failed.
	ErrRolledBack = errors.New("the transaction was rolled back")
	// ErrTxFailed is returned by [Tx.Guard] if an earlier error has aborted the transaction. The
	// [Tracker] handles it, so users never see it.
	ErrTxFailed = errors.New("the transaction has already failed")
)

// StatementError wraps an error from the application's own SQL, as opposed to a guard.
// [Tracker.Before] returns it if a statement that it ran early, such as LOCK TABLE, has failed, or if
// the statement's context has ended.
//
// The caller should return Err instead of running the SQL again. It need not roll back.
type StatementError struct{ Err error }

// Error implements error.
func (e *StatementError) Error() string { return e.Err.Error() }

// Statement is SQL saved to be run later, such as a claim or a SET to replay.
type Statement struct {
	SQL  string
	Args []any
}

// Position tells [Tx.Guard] how far the transaction has progressed.
type Position int

const (
	// AtStart means that no query has run yet. Statements such as SET or LOCK TABLE do not count.
	AtStart Position = iota
	// AtTopLevel means that queries have run, and the [Tracker] has seen no savepoint.
	//
	// SQL that bypasses the Tracker can still set a savepoint, and rolling back to it would
	// silently drop the guard. On Postgres, [Tx.Guard] therefore fails inside a savepoint. The
	// MySQL guard does not detect savepoints.
	AtTopLevel
	// InSavepoint means that a savepoint may have been set. The [Tracker] repeats the guard after
	// each ROLLBACK TO.
	InSavepoint
)

// Tx is an open transaction that can be guarded. After an error it must be rolled back.
type Tx interface {
	// Guard checks fs against their marks, and blocks newer claims until the transaction ends. The
	// fences are already validated. Guard returns a refusal such as fencedstore.ErrStale if a check
	// fails, and ErrTxFailed if an earlier error has aborted the transaction.
	Guard(ctx context.Context, fs Fences, at Position) error

	// Restart starts the transaction over if next must run before any guard, as SET TRANSACTION
	// must. It is never called after the application has read or written data. The steps are:
	//  1. Roll back, which drops the guards.
	//  2. Begin again, with the same isolation level and access mode.
	//  3. Rerun the application's earlier statements, given in replay. Ignore a failure if a later
	//     ROLLBACK TO in replay recovers from it.
	Restart(ctx context.Context, next sqltext.Prologue, replay []Statement, inSavepoint bool) (restarted bool, err error)

	// NoteAccess announces that the caller's next SQL string sets READ ONLY or READ WRITE. It is
	// called before any other method for that string, even if the transaction has no fence yet.
	NoteAccess(modes sqltext.Access)

	// Run executes sql without a guard. The [Tracker] calls it after Restart, for a statement such
	// as LOCK TABLE that must precede the guards.
	Run(ctx context.Context, sql string) error
}
