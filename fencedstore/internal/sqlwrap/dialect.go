// Package sqlwrap wraps a database/sql driver, so that the fences of a call's context guard the
// call. A [Dialect] supplies everything that depends on the database.
package sqlwrap

import (
	"context"
	"database/sql/driver"

	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
)

// Dialect is what the wrapper needs of one kind of database. It must be safe for concurrent use.
//
// The errors of a Dialect, its sessions and their transactions reach the caller. They may match
// driver.ErrBadConn only if nothing was committed, because database/sql then repeats the call.
type Dialect interface {
	// Scan describes a text of SQL, as the server would read it. It is called for every
	// statement, with or without a fence, so ordinary statements must be quick.
	Scan(query string) sqltext.Text

	// CheckAutocommit returns an ErrInvalidArgument if text cannot run in a guarded transaction
	// that is begun for it alone. Nothing has been sent.
	CheckAutocommit(text sqltext.Text) error

	// ClassifyUnguarded returns the caller's error for a statement without a fence. That is err
	// itself, unless the server has demanded a fence.
	ClassifyUnguarded(err error) error

	// NewSession is called for each new connection, before any other method is called for it.
	// After an error the connection is closed.
	NewSession(ctx context.Context, conn *Conn) (Session, error)
}

// Session is the state of a [Dialect] for one connection. The wrapper makes one call at a time.
type Session interface {
	// Begin begins a transaction and guards it by fs, as [txguard.Tx] specifies. Without fences
	// it must do just what the driver does. After an error no transaction is open, or the
	// connection is discarded.
	Begin(ctx context.Context, fs txguard.Fences, opts TxOptions) (Tx, error)

	// InTransaction asks the server whether a statement that passed through has left a transaction
	// open, or something else that Begin would end. It changes nothing.
	InTransaction(ctx context.Context) (bool, error)

	// Abandon is called before a discarded connection is closed. It keeps a pool below the driver
	// from using the session again.
	Abandon(ctx context.Context)

	// PreparesArgs reports whether the driver answers all unprepared statements that have arguments
	// with driver.ErrSkip. The wrapper then answers so itself, and begins no transaction in vain.
	PreparesArgs() bool
}

// Decoder is a [Session] whose driver can scan into more types than database/sql can.
type Decoder interface {
	// Decode is a sqldriver.DecodeFunc. ctx is the query's context.
	Decode(ctx context.Context, typeName string, value driver.Value, dest any) error
}

// TxOptions describe a transaction to be begun.
type TxOptions struct {
	driver.TxOptions
	// Implicit says that it is for one statement. It must have the session's default modes,
	// whatever the driver's BeginTx sends, and its end must not outlast the context for long.
	Implicit bool
	// Text is that statement.
	Text sqltext.Text
	// Claim, unless nil, is to be committed in the round trip of BEGIN. A session that cannot do that
	// fails. Its caller has another way, so no observer learns of an error.
	Claim *txguard.Statement
}

// Tx is a transaction of a [Session]. The wrapper ends it with one Commit or one Rollback. Until
// Begin or Guard has been given a fence, the methods must send and return just what the driver would.
type Tx interface {
	txguard.Tx

	// Admit is called before each statement of a transaction that has met a fence. It returns an
	// error if the statement could end the guard, or if the guard is already gone. The wrapper
	// then rolls back.
	Admit(ctx context.Context, text sqltext.Text) error

	// Classify is called after each error of such a statement, also of preparing it or of
	// reading its rows, and returns the error for the caller. If the server may have ended the
	// transaction, later calls of Admit and Verify must fail. A transaction that was begun for
	// one statement has been rolled back by then.
	Classify(ctx context.Context, err error) error

	// Verify is called before a guarded Commit. It returns an error if the transaction cannot
	// commit. The wrapper then rolls back.
	Verify(ctx context.Context) error

	// Commit commits. unknown says that err may hide a commit.
	Commit() (unknown bool, err error)

	// Rollback rolls back. After an error the wrapper discards the connection.
	Rollback() error
}
