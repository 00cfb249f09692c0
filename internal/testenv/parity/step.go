package parity

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"testing"
	"time"
)

// Kind says which call a step makes. A [Session] may know further kinds.
type Kind string

// The kinds of steps.
const (
	ExecStep     Kind = "Exec"
	QueryStep    Kind = "Query"
	RowStep      Kind = "QueryRow" // scans one int64
	BeginStep    Kind = "Begin"    // begins a nested transaction if a transaction is open
	CommitStep   Kind = "Commit"
	RollbackStep Kind = "Rollback"
	PinStep      Kind = "take a sql.Conn"
	UnpinStep    Kind = "close the sql.Conn"
)

// Step is one database call. It runs in the open transaction, if any. Otherwise it runs on the
// sql.Conn that [Pin] has reserved, if any, or else on the pool.
type Step struct {
	Kind    Kind
	SQL     string
	Args    []any
	Opts    sql.TxOptions // the options for a BeginStep
	Batch   []Step        // the statements, if Kind sends a batch
	MaxRows int           // the most rows to read from each result set; zero means all
	OneSet  bool          // whether to close the rows after the first result set
	Timeout time.Duration // zero means 20 seconds, for a step that should not block

	IsPrepared, IsCanceled, IsElsewhere bool
	isTwice, isUnfenced                 bool
	fn                                  func(ctx context.Context, c Call)
}

// Steps that control the transaction and the connection. Pin reserves a sql.Conn for the following
// steps, and Unpin returns it to the pool. Commit and Rollback do nothing outside a transaction.
// Pin and Unpin do nothing inside a transaction.
var (
	Begin    = Step{Kind: BeginStep}
	Commit   = Step{Kind: CommitStep}
	Rollback = Step{Kind: RollbackStep}
	Pin      = Step{Kind: PinStep}
	Unpin    = Step{Kind: UnpinStep}
)

// Exec runs a statement.
func Exec(text string, args ...any) Step { return Step{Kind: ExecStep, SQL: text, Args: args} }

// Query reads all rows of all result sets.
func Query(text string, args ...any) Step { return Step{Kind: QueryStep, SQL: text, Args: args} }

// Peek returns a step that runs a query, reads only the first row, and closes the rows.
func Peek(text string) Step { return Step{Kind: QueryStep, SQL: text, MaxRows: 1, OneSet: true} }

// QueryRow scans one int64.
func QueryRow(text string, args ...any) Step { return Step{Kind: RowStep, SQL: text, Args: args} }

// Elsewhere runs a statement on another, bare connection, where it must succeed.
func Elsewhere(text string) Step { return Step{Kind: QueryStep, SQL: text, IsElsewhere: true} }

// BeginAt begins a transaction with options.
func BeginAt(level sql.IsolationLevel, readOnly bool) Step {
	return Step{Kind: BeginStep, Opts: sql.TxOptions{Isolation: level, ReadOnly: readOnly}}
}

// Do returns a step that calls fn for each side in turn. The results that fn records in c.Out are
// compared between the sides.
func Do(name string, fn func(ctx context.Context, c Call)) Step {
	return Step{Kind: Kind(name), fn: fn}
}

// RawExec returns a step that executes a statement on the driver's connection through
// [sql.Conn.Raw], and records the driver's own result. The step must come after [Pin].
func RawExec(text string) Step {
	return Do("Raw "+text, func(ctx context.Context, c Call) {
		c.Out.OK("Raw", c.SQL().Conn.Raw(func(raw any) error {
			conn, ok := raw.(driver.ExecerContext)
			if !ok {
				return fmt.Errorf("%T has no ExecContext", raw)
			}
			result, err := conn.ExecContext(ctx, text, nil)
			c.Out.Value("driver.Result", fmt.Sprintf("%T %+v", result, result))
			return err
		}))
	})
}

// Call is the argument to the callback of [Do]. It holds the current side, the test, and the
// transcript in which to record results.
type Call struct {
	*Side
	T   *testing.T
	Out *Transcript
}

// SQL returns the side's Session as a [SQLSession]. It fails the test if the Session has another
// type.
func (c Call) SQL() *SQLSession {
	s, ok := c.Session.(*SQLSession)
	if !ok {
		c.T.Fatalf("got a %T, want a session of database/sql", c.Session)
	}
	return s
}

// Prepared runs the step as a prepared statement, which the handle keeps for later steps.
func (s Step) Prepared() Step { s.IsPrepared = true; return s }

// PreparedTwice prepares the statement, runs it twice, and closes it.
func (s Step) PreparedTwice() Step { s.isTwice = true; return s.Prepared() }

// Unfenced takes the fence out of the step's context.
func (s Step) Unfenced() Step { s.isUnfenced = true; return s }

// Canceled gives the step a context that has ended.
func (s Step) Canceled() Step { s.IsCanceled = true; return s }

// Timed returns a copy of s with a timeout of 300 ms. Use it for a statement that runs longer and
// is meant to time out.
func (s Step) Timed() Step { s.Timeout = 300 * time.Millisecond; return s }

// Ways returns four variants of s: an Exec, a Query, and each of the two with [Step.PreparedTwice].
func (s Step) Ways() []Step {
	exec, query := s, s
	exec.Kind, query.Kind = ExecStep, QueryStep
	return []Step{exec, query, exec.PreparedTwice(), query.PreparedTwice()}
}

func (s Step) String() string {
	text := string(s.Kind)
	if s.IsPrepared {
		text = "prepared " + text
	}
	if s.MaxRows > 0 {
		text += fmt.Sprintf(" of %d rows", s.MaxRows)
	}
	switch {
	case len(s.Batch) > 0:
		return fmt.Sprintf("%s %v", text, s.Batch)
	case s.Opts != sql.TxOptions{}:
		return fmt.Sprintf("%s %+v", text, s.Opts)
	case len(s.Args) > 0:
		return fmt.Sprintf("%s %.100q %.60q", text, s.SQL, fmt.Sprint(s.Args))
	case s.SQL != "":
		return fmt.Sprintf("%s %.100q", text, s.SQL)
	}
	return text
}
