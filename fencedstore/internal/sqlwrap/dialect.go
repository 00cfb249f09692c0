// Package sqlwrap wraps a database/sql driver, so that the fences of a call's context guard the
// call. A [Dialect] supplies everything that depends on the database.
package sqlwrap

import (
	"context"
	"database/sql/driver"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
)

// Dialect is what the wrapper needs of one kind of database. It must be safe for concurrent use.
//
// Its errors reach the caller. They may match driver.ErrBadConn only if nothing was committed,
// because database/sql then repeats the call.
type Dialect interface {
	// Scan describes a text of SQL, as the server would read it. It is called for every
	// statement, with or without a fence, so ordinary statements must be quick.
	Scan(query string) sqltext.Text

	// CheckAutocommit returns an ErrInvalidArgument if text cannot run in a guarded transaction
	// that is begun for it alone. Nothing has been sent.
	CheckAutocommit(text sqltext.Text) error

	// Begin begins a transaction and guards it by fs, as [txguard.Tx] specifies. Without fences
	// it must do just what the driver does. After an error no transaction is open, or conn is
	// discarded.
	Begin(ctx context.Context, conn *Conn, fs txguard.Fences, opts driver.TxOptions) (Tx, error)
}

// Tx is a transaction of a [Dialect]. The wrapper makes one call at a time, and ends the
// transaction with one Commit or one Rollback. While no fence guards the transaction, the methods
// must send and return just what the driver would.
type Tx interface {
	txguard.Tx

	// Admit is called before each statement of a BeginTx. It returns an error if the statement
	// could end the guard, or if the guard is already gone. The wrapper then rolls back.
	Admit(ctx context.Context, text sqltext.Text) error

	// Classify is called after each error of a guarded statement, also of preparing it or of
	// reading its rows, and returns the error for the caller. If the server may have ended the
	// transaction, later calls of Admit and Verify must fail. A transaction that was begun for
	// one statement has been rolled back by then.
	Classify(ctx context.Context, err error) error

	// Verify is called before a guarded Commit. It returns an error if the transaction cannot
	// commit. The wrapper then rolls back.
	Verify(ctx context.Context) error

	// Commit commits. unknown says that err may hide a commit of a guarded transaction.
	Commit() (unknown bool, err error)

	// Rollback rolls back. After an error the wrapper discards the connection.
	Rollback() error
}

// Conn is the driver's connection, as a [Dialect] sees it. Nothing that it sends is guarded.
type Conn struct {
	sqldriver.Conn
	discarded bool
}

// Discard makes the pool close the connection once its user is done.
func (c *Conn) Discard() { c.discarded = true }

// Driver returns the driver's own connection.
func (c *Conn) Driver() driver.Conn { return c.Conn.Conn }
