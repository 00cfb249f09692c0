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

// StatementError is a failure of the caller's own SQL, not of a guard. Given "LOCK TABLE t; UPDATE
// ...", the [Tracker] may run the LOCK TABLE separately, ahead of the guards, and that can fail.
//
// Return Err as the statement's error, and do not send the SQL string. The transaction need not be
// rolled back.
type StatementError struct{ Err error }

// Error implements error.
func (e *StatementError) Error() string { return e.Err.Error() }

// Statement is an SQL string with its arguments.
type Statement struct {
	SQL  string
	Args []any
}

// Position says what a transaction has run before a guard.
type Position int

const (
	// AtStart means that no query has run yet. Statements such as SET or LOCK TABLE do not count.
	AtStart Position = iota
	// AtTopLevel means that queries have run, and the [Tracker] knows of no savepoint. If the
	// caller has set one without going through the Tracker, a rollback to it could drop the guard
	// unnoticed. [Tx.Guard] must fail in that case.
	AtTopLevel
	// InSavepoint means that a savepoint was set. The [Tracker] repeats the guard after each
	// ROLLBACK TO.
	InSavepoint
)

// Tx is an open transaction that can be guarded. After an error it must be rolled back.
type Tx interface {
	// Guard checks fs against their marks, and blocks newer claims until the transaction ends. The
	// fences are already validated. Guard returns a refusal such as fencedstore.ErrStale if a check
	// fails, and ErrTxFailed if an earlier error has aborted the transaction.
	Guard(ctx context.Context, fs Fences, at Position) error

	// Restart starts the transaction over if the upcoming statements (next) cannot run after a
	// guard's query, as with SET TRANSACTION. It is called only before the caller has read or
	// written data.
	//
	// The new transaction has the same modes and no guard. Restart reruns the caller's earlier
	// statements (replay) in it. One of them may fail as it did the first time, provided that a
	// replayed ROLLBACK TO then undoes the failure.
	Restart(ctx context.Context, next sqltext.Prologue, replay []Statement, inSavepoint bool) (restarted bool, err error)

	// NoteAccess announces that the caller's next SQL string sets READ ONLY or READ WRITE. It is
	// called before any other method for that string, even if the transaction has no fence yet.
	NoteAccess(modes sqltext.Access)

	// Run executes sql without a guard. The [Tracker] calls it after Restart, for a statement such
	// as LOCK TABLE that must precede the guards.
	Run(ctx context.Context, sql string) error
}
