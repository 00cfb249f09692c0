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
	//
	// opts is nil for a transaction around one statement, which must have the session's default
	// modes, whatever the driver's BeginTx sends.
	Begin(ctx context.Context, fs txguard.Fences, opts *driver.TxOptions) (Tx, error)
}

// Pipeliner is a [Session] that can send the guard and a statement together, as one transaction.
// Results and errors must be those of Begin, the statement and Commit. A method that returns
// driver.ErrSkip has run nothing, and the wrapper takes those steps itself.
type Pipeliner interface {
	Exec(ctx context.Context, fs txguard.Fences, st Statement) (driver.Result, error)

	// Query is called for a text that has run before. columns is how the driver described its
	// rows then. The rows report the outcome of the transaction when they are closed.
	Query(ctx context.Context, fs txguard.Fences, st Statement, columns *sqldriver.Description) (driver.Rows, error)
}

// Preparer is a [Session] whose driver may run statements with arguments only when they are prepared.
type Preparer interface {
	// PreparesArgs reports whether the driver answers all such statements with driver.ErrSkip. The
	// wrapper then answers so itself, and begins no transaction in vain.
	PreparesArgs() bool
}

// Statement is a statement of the caller's.
type Statement struct {
	SQL  string
	Text sqltext.Text
	Args []driver.NamedValue

	prepared bool
}

// Values returns the values of the arguments.
func (st Statement) Values() []any {
	values := make([]any, len(st.Args))
	for i, arg := range st.Args {
		values[i] = arg.Value
	}
	return values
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

// Conn is the driver's connection, as a [Dialect] sees it. Nothing that it sends is guarded.
type Conn struct {
	sqldriver.Conn
	discarded bool
}

// Discard makes the pool close the connection once its user is done.
func (c *Conn) Discard() { c.discarded = true }

// Driver returns the driver's own connection.
func (c *Conn) Driver() driver.Conn { return c.Conn.Conn }
