package wrappertest

import (
	"context"
	"database/sql"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

type stepKind string

const (
	execStep     stepKind = "Exec"
	queryStep    stepKind = "Query"
	peekStep     stepKind = "Query, close after one row"
	rowStep      stepKind = "QueryRow" // into one int64
	beginStep    stepKind = "Begin"    // inside a transaction, a nested one
	commitStep   stepKind = "Commit"
	rollbackStep stepKind = "Rollback"
	batchStep    stepKind = "SendBatch"
	copyStep     stepKind = "CopyFrom"
)

// step is one call on a handle, or on its open transaction.
type step struct {
	kind    stepKind
	sql     string
	args    []any
	opts    sql.TxOptions // of beginStep
	batch   []step
	rows    [][]any // of copyStep: id and qty of items
	timeout time.Duration

	isPrepared, isUnfenced, isCanceled, pgxOnly bool
}

func exec(text string, args ...any) step     { return step{kind: execStep, sql: text, args: args} }
func query(text string, args ...any) step    { return step{kind: queryStep, sql: text, args: args} }
func peek(text string) step                  { return step{kind: peekStep, sql: text} }
func queryRow(text string, args ...any) step { return step{kind: rowStep, sql: text, args: args} }
func sendBatch(steps ...step) step           { return step{kind: batchStep, batch: steps, pgxOnly: true} }

func copyItems(rows ...[]any) step { return step{kind: copyStep, rows: rows, pgxOnly: true} }

func beginAt(level sql.IsolationLevel, readOnly bool) step {
	return step{kind: beginStep, opts: sql.TxOptions{Isolation: level, ReadOnly: readOnly}}
}

var begin, commit, rollback = step{kind: beginStep}, step{kind: commitStep}, step{kind: rollbackStep}

func (s step) prepared() step { s.isPrepared = true; return s }
func (s step) unfenced() step { s.isUnfenced = true; return s }
func (s step) canceled() step { s.isCanceled = true; return s }
func (s step) onPgx() step    { s.pgxOnly = true; return s }

// timed gives the step a deadline that its statement outlasts.
func (s step) timed() step { s.timeout = 300 * time.Millisecond; return s }

func (s step) context(ctx context.Context) context.Context {
	if s.isUnfenced {
		ctx = fencedstore.WithoutFences(ctx)
	}
	if s.isCanceled {
		canceled, cancel := context.WithCancel(ctx)
		cancel()
		return canceled
	}
	return ctx
}

var qtyInResult = regexp.MustCompile(`SELECT (\*|qty|id, qty, note) FROM item|RETURNING \*`)

// returnsQty reports whether a result of the step has the column whose type the comparison changes.
func (s step) returnsQty() bool {
	return qtyInResult.MatchString(s.sql) || slices.ContainsFunc(s.batch, step.returnsQty)
}

func (s step) String() string {
	text := string(s.kind)
	if s.isPrepared {
		text = "prepared " + text
	}
	switch {
	case s.kind == batchStep:
		return fmt.Sprintf("%s %v", text, s.batch)
	case s.kind == copyStep:
		return fmt.Sprintf("%s %.80v", text, fmt.Sprint(s.rows))
	case s.opts != sql.TxOptions{}:
		return fmt.Sprintf("%s %+v", text, s.opts)
	case len(s.args) > 0:
		return fmt.Sprintf("%s %.100q %.60q", text, s.sql, fmt.Sprint(s.args))
	case s.sql != "":
		return fmt.Sprintf("%s %.100q", text, s.sql)
	}
	return text
}
