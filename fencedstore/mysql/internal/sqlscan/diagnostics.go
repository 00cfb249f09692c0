package sqlscan

import (
	"slices"

	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
)

// Diagnostics is a set of facts that the server keeps about a session's previous statement.
type Diagnostics uint8

const (
	// RowCount is the result of ROW_COUNT().
	RowCount Diagnostics = 1 << iota
	// FoundRows is the result of FOUND_ROWS().
	FoundRows
	// Warnings are the warnings and errors, and their numbers.
	Warnings

	// AllDiagnostics has all three facts.
	AllDiagnostics = RowCount | FoundRows | Warnings
)

// AsksFor returns the diagnostics that the first statement of sql reads. Later statements do not
// count, because they ask about a statement of the same string.
func AsksFor(sql string) Diagnostics {
	head := headOf(sql)
	switch {
	case head[0] == "show" && slices.Contains([]string{"warnings", "errors", "count"}, head[1]):
		return Warnings
	case head[0] == "get" && mentions(sql, "count"): // GET DIAGNOSTICS @n = ROW_COUNT
		return Warnings | RowCount
	case head[0] == "get":
		return Warnings
	case !evaluatesExpressions(head) || !mentions(sql, "count", "rows"):
		return 0
	}
	return firstWords(sql).asksFor()
}

// evaluatesExpressions reports whether a statement evaluates its expressions when it runs. CREATE
// PROCEDURE, for example, only stores them.
func evaluatesExpressions(head [3]string) bool {
	switch head[0] {
	case "set", "do", "call", "values":
		return true
	case "create":
		return head[1] == "table" || head[1] == "temporary"
	}
	return isOrdinary(head[0])
}

func (w words) asksFor() (asked Diagnostics) {
	for i, word := range w {
		isCounter := word == "warning_count" || word == "error_count"
		switch {
		case word == "row_count" && w.isBareCall(i):
			asked |= RowCount
		case word == "found_rows" && w.isBareCall(i):
			asked |= FoundRows
		case isCounter && w.isSystemVariable(i):
			asked |= Warnings
		}
	}
	return asked
}

// OnlyAsks reports whether text is one statement that reads diagnostics, but reads no table and
// writes nothing. Such a statement needs no guard.
func OnlyAsks(text sqltext.Text) bool {
	if text.Statements != 1 || AsksFor(text.SQL) == 0 {
		return false
	}
	if verb := headOf(text.SQL)[0]; verb == "show" || verb == "get" {
		return true
	}
	return WritesNothing(text) && !slices.Contains(firstWords(text.SQL), "from")
}
