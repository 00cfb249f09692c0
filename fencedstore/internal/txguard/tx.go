package txguard

import (
	"context"
	"errors"

	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
)

var (
	// ErrRolledBack is the cause of a Commit that sent no COMMIT.
	ErrRolledBack = errors.New("the transaction was rolled back")
	// ErrTxFailed is for [Tx.Guard]. It does not reach the caller.
	ErrTxFailed = errors.New("the transaction has already failed")
)

// StatementError is the error of a prologue that the [Tracker] ran for the caller. It stands for the
// caller's text, which must not be sent. The transaction need not be rolled back.
type StatementError struct{ Err error }

// Error implements error.
func (e *StatementError) Error() string { return e.Err.Error() }

// Statement is a prologue of the caller's.
type Statement struct {
	SQL  string
	Args []any
}

// Position says what a transaction has run before a guard.
type Position int

const (
	// AtStart is after nothing but statements of a prologue.
	AtStart Position = iota
	// AtTopLevel is after other statements, of which none was seen to set a savepoint. The guard
	// must fail if a rollback to a savepoint could drop it.
	AtTopLevel
	// InSavepoint is after a savepoint. The [Tracker] repeats the guard after a rollback.
	InSavepoint
)

// Tx is an open transaction that can be guarded. After an error it must be rolled back.
type Tx interface {
	// Guard keeps fs the newest claims of their resources until the transaction ends, or returns
	// the refusal of package fencedstore. The fences are valid. It returns ErrTxFailed if the
	// server, after an earlier error, refuses everything but a rollback.
	Guard(ctx context.Context, fs Fences, at Position) error

	// Restart makes way for next, if next must precede the guard's query. Only guards and
	// prologues have run. Restart then begins the transaction anew, in the same mode but without
	// a guard, and runs replay. A statement of replay may fail as it did before, if a later
	// one rolls that back.
	Restart(ctx context.Context, next sqltext.Prologue, replay []Statement, inSavepoint bool) (restarted bool, err error)

	// NoteAccess gets the access modes that the caller's next text sets. It precedes the other calls
	// for that text, and also comes before the transaction has met a fence.
	NoteAccess(modes sqltext.Access)

	// Run runs the prologue of a text of the caller's.
	Run(ctx context.Context, sql string) error
}
