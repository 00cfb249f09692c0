package sqlscan_test

import (
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore/mysql/internal/sqlscan"
)

var writesNothing = map[string]bool{
	"SELECT 1": true,
	"select COUNT(*), Max (a) FROM t WHERE (a, b) IN ((1, 2))": true,
	"SELECT 'charge(1)' /* charge(2) */":                       true,

	"SELECT charge(1)":             false,
	"SELECT charge /* why */ (1)":  false,
	"SELECT `max`(1)":              false,
	"SELECT billing.max(1)":        false,
	"SELECT 1 /*! + charge(1) */":  false,
	"SELECT 1 /*M! + charge(1) */": false,
	"SELECT 'unterminated":         false,
	"INSERT INTO t VALUES (1)":     false,
	"SELECT 1; UPDATE t SET a = 1": false,
}

func onlyReads(sql string) bool {
	text := sqlscan.Scan(sql, true)
	text.SQL = sql
	return sqlscan.WritesNothing(text)
}

func TestOnlyKnownFunctionsWriteNothing(t *testing.T) {
	t.Parallel()
	for sql, want := range writesNothing {
		if got := onlyReads(sql); got != want {
			t.Errorf("%s: got %t, want %t", sql, got, want)
		}
	}
}

func FuzzWritesNothing(f *testing.F) {
	for sql := range writesNothing {
		f.Add(sql)
	}
	f.Fuzz(func(t *testing.T, sql string) {
		if onlyReads("SELECT charge(1) " + sql) {
			t.Error("missed a function before the text")
		}
		canHide := strings.ContainsAny(sql, "'\"`") || strings.Contains(sql, "/*")
		if !canHide && onlyReads(sql+"\n,charge(1)") {
			t.Error("missed a function after the text")
		}
	})
}
