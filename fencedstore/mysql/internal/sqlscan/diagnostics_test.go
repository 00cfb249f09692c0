package sqlscan_test

import (
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore/mysql/internal/sqlscan"
)

var questions = map[string]struct {
	asksFor  sqlscan.Diagnostics
	onlyAsks bool
}{
	"SELECT ROW_COUNT()":                                 {sqlscan.RowCount, true},
	"(select Found_Rows /* all */ ( ) AS n);":            {sqlscan.FoundRows, true},
	"SELECT @@SESSION.error_count, ROW_COUNT()":          {sqlscan.Warnings | sqlscan.RowCount, true},
	"SELECT @@`warning_count`":                           {sqlscan.Warnings, true},
	"/* a */ show warnings limit 1":                      {sqlscan.Warnings, true},
	"SHOW COUNT(*) ERRORS":                               {sqlscan.Warnings, true},
	"SET STATEMENT sql_mode = '' FOR SHOW ERRORS":        {sqlscan.Warnings, true},
	"GET DIAGNOSTICS CONDITION 1 @a = MESSAGE_TEXT":      {sqlscan.Warnings, true},
	"GET DIAGNOSTICS @a = ROW_COUNT":                     {sqlscan.Warnings | sqlscan.RowCount, true},
	"SELECT /*M!100000ROW_COUNT() */":                    {sqlscan.RowCount, false},
	"SELECT ROW_COUNT() FROM t":                          {sqlscan.RowCount, false},
	"SELECT put(ROW_COUNT())":                            {sqlscan.RowCount, false},
	"SHOW WARNINGS; DELETE FROM t":                       {sqlscan.Warnings, false},
	"UPDATE t SET n = FOUND_ROWS()":                      {sqlscan.FoundRows, false},
	"CREATE TEMPORARY TABLE t SELECT ROW_COUNT()":        {sqlscan.RowCount, false},
	"CALL log(@@warning_count)":                          {sqlscan.Warnings, false},
	"DELETE FROM t; SELECT ROW_COUNT()":                  {},
	"SELECT row_count, t.error_count, @error_count":      {},
	"SELECT 'ROW_COUNT()', shop.row_count()":             {},
	"SELECT SQL_CALC_FOUND_ROWS 1 # FOUND_ROWS()":        {},
	"INSERT row_count (a) VALUES (1)":                    {},
	"INSERT INTO found_rows () VALUES ()":                {},
	"SHOW CREATE TABLE warnings":                         {},
	"EXPLAIN SELECT ROW_COUNT()":                         {},
	"CREATE FUNCTION f() RETURNS INT RETURN ROW_COUNT()": {},
	"": {},
}

func onlyAsks(sql string) bool {
	text := sqlscan.Scan(sql, true)
	text.SQL = sql
	return sqlscan.OnlyAsks(text)
}

func TestQuestionsAboutThePreviousStatementAreFound(t *testing.T) {
	t.Parallel()
	for sql, want := range questions {
		if got := sqlscan.AsksFor(sql); got != want.asksFor {
			t.Errorf("%q: got the diagnostics %03b, want %03b", sql, got, want.asksFor)
		}
		if got := onlyAsks(sql); got != want.onlyAsks {
			t.Errorf("%q: got %v from OnlyAsks, want %v", sql, got, want.onlyAsks)
		}
	}
}

func FuzzAsksFor(f *testing.F) {
	for sql := range questions {
		f.Add(sql)
	}
	f.Fuzz(func(t *testing.T, sql string) {
		if onlyAsks(sql) && sqlscan.Scan(sql, true).Writes {
			t.Error("a write passes as a mere question")
		}
		if sqlscan.AsksFor("SELECT ROW_COUNT(), "+sql)&sqlscan.RowCount == 0 {
			t.Error("the text hides a question that precedes it")
		}
		quoted := strings.NewReplacer(`\`, `\\`, "'", "''").Replace(sql)
		if sqlscan.AsksFor("SELECT '"+quoted+"'") != 0 {
			t.Error("a string literal counts as a question")
		}
	})
}
