package drivers_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Every Go block in the pages on Postgres and MySQL must appear verbatim in a test.
func TestDocumentedCodeIsWhatRuns(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("*_test.go")
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for _, name := range append(files, "../dotx/mysql_manual_test.go", "../droppedcontext/recipes_test.go", "../manual/samples_test.go", "gormsettings/main.go") {
		all.WriteString(read(t, name))
	}
	pages := read(t, "../../docs/postgres.md") + read(t, "../../docs/postgres-operations.md") + read(t, "../../docs/mysql.md")
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(pages, -1)
	if len(blocks) == 0 {
		t.Fatal("docs/postgres.md has no Go block")
	}
	fileHead := regexp.MustCompile(`(?s)^package .*?\n\)\n\n`)
	for _, block := range blocks {
		code := fileHead.ReplaceAllString(block[1], "")
		if !strings.Contains(all.String(), code) {
			t.Errorf("a block of the pages is not here:\n%s", block[1])
		}
	}
}

// read returns a file without its indentation.
func read(tb testing.TB, name string) string {
	tb.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		tb.Fatal(err)
	}
	return strings.ReplaceAll(string(data), "\t", "")
}
