package testenv

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// PrintedUser returns the command of docs/redis.md that creates the named Redis user, whose password
// is PASSWORD. It appends the rights of the given rows, as [PrintedRights] returns them.
func PrintedUser(tb testing.TB, user string, rows ...string) []string {
	tb.Helper()
	return append(printedWords(tb, "^ *(ACL SETUSER "+user+" .*)$"), PrintedRights(tb, rows...)...)
}

// PrintedRights returns the ACL rules in rows of the table of docs/redis.md. A row is named by its
// first cell.
func PrintedRights(tb testing.TB, rows ...string) (rules []string) {
	tb.Helper()
	for _, row := range rows {
		rules = append(rules, printedWords(tb, "^"+regexp.QuoteMeta("| "+row+" | ")+"`([^`]+)`")...)
	}
	return rules
}

// printedWords returns the words that the pattern's group matches in docs/redis.md.
func printedWords(tb testing.TB, pattern string) []string {
	tb.Helper()
	dir, err := os.Getwd()
	if err != nil {
		tb.Fatal(err)
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		page, err := os.ReadFile(filepath.Join(dir, "docs", "redis.md"))
		if err != nil {
			continue
		}
		if match := regexp.MustCompile("(?m)" + pattern).FindSubmatch(page); match != nil {
			return strings.Fields(strings.ReplaceAll(string(match[1]), `\|`, "|"))
		}
		break
	}
	tb.Fatalf("found no line %s in docs/redis.md", pattern)
	return nil
}
