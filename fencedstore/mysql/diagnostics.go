package mysql

// The server keeps diagnostics only about a session's previous statement: ROW_COUNT(), FOUND_ROWS(),
// and the warnings and errors. The wrapper's own statements overwrite them. This file refuses a
// question whose answer would describe the wrapper's statement in place of the user's.

import (
	"context"
	"database/sql/driver"

	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/mysql/internal/sqlscan"
)

var _ sqlwrap.UnguardedChecker = (*session)(nil)

const asksAboutPrevious = "asks about the previous statement, as ROW_COUNT(), FOUND_ROWS() and SHOW WARNINGS do, "

func askedOutsideTxError() error {
	return pkg.Invalid("sql", asksAboutPrevious+"but the guard has overwritten the answer: "+
		"send the statement and the question in one transaction, or use RowsAffected")
}

// CheckUnguarded implements [sqlwrap.UnguardedChecker]. It refuses a question without a fence that
// follows a guarded statement.
func (s *session) CheckUnguarded(text sqltext.Text) error {
	if s.overwritten != 0 && sqlscan.AsksFor(text.SQL)&s.overwritten != 0 {
		return askedOutsideTxError()
	}
	s.overwritten = 0
	return nil
}

// admitQuestion refuses a guarded statement that asks for overwritten diagnostics. Call it after the
// last of the wrapper's statements that precede the user's statement.
func (t *tx) admitQuestion(ctx context.Context, asked sqlscan.Diagnostics) error {
	if asked&t.overwritten != 0 {
		return pkg.Invalid("sql", asksAboutPrevious+"but the wrapper has had to send a statement in between: "+
			"after a write with LAST_INSERT_ID(expr), use RowsAffected and LastInsertId; "+
			"otherwise ask under the same locks, with a query that reads no table")
	}
	restore := t.restoreRowCount
	t.restoreRowCount = ""
	t.overwritten = 0
	if asked&sqlscan.RowCount == 0 || restore == "" {
		return nil
	}
	return t.conn.Run(ctx, restore)
}

// noteRowCount records that the wrapper has sent a query after the write that returned result. A
// harmless statement can make ROW_COUNT() 0 or 1 again, but no higher.
func (t *tx) noteRowCount(result driver.Result) {
	switch affected, _ := result.RowsAffected(); affected {
	case 0:
		t.restoreRowCount = "DO 0"
	case 1:
		t.restoreRowCount = "SELECT 1 INTO @fenced_row LIMIT 1"
	default:
		t.overwritten |= sqlscan.RowCount
	}
}

// canPostponeCheckOpen reports whether checkOpen can wait until after text, whose answer the check
// would overwrite. asked has the diagnostics that text reads.
func (t *tx) canPostponeCheckOpen(text sqltext.Text, asked sqlscan.Diagnostics) bool {
	// After a failed statement the server may have rolled back, and text would run unguarded.
	if t.statementErr != nil {
		return sqlscan.OnlyAsks(text)
	}
	return asked != 0
}
