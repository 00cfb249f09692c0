package mysql

import (
	"embed"
	"io/fs"
	"iter"
	"strings"
	"testing/fstest"

	"github.com/fenced-go/fenced/internal/embedded"
)

// FS holds the migrations as goose reads them: NNNNN_name.sql at its root.
//
//go:embed *.sql
var FS embed.FS

// UpFS returns the migrations as files NNNNN_name.up.sql, for tools such as golang-migrate. Each
// has several statements of plain SQL, and may be run again.
func UpFS() fs.FS {
	files := fstest.MapFS{}
	for name, sql := range upOnly() {
		files[name] = &fstest.MapFile{Data: []byte(sql), Mode: 0o444}
	}
	return files
}

// UpSQL returns the files of [UpFS] as one script. The script installs the tables, or upgrades them
// from any earlier version.
func UpSQL() string {
	var script strings.Builder
	for _, sql := range upOnly() {
		script.WriteString(sql)
	}
	return script.String()
}

// SQLMigrateScript returns [UpSQL] as one migration file for github.com/rubenv/sql-migrate.
func SQLMigrateScript() string { return "-- +migrate Up notransaction\n" + UpSQL() }

// upOnly yields the name and text of each file of UpFS, oldest first.
func upOnly() iter.Seq2[string, string] {
	return func(yield func(name, sql string) bool) {
		entries, _ := FS.ReadDir(".") // embedded files can always be read
		for _, entry := range entries {
			text := embedded.Read(FS, entry.Name())
			_, up := embedded.Cut(entry.Name(), text, "-- +goose Up\n")
			if !yield(strings.TrimSuffix(entry.Name(), ".sql")+".up.sql", strings.TrimSpace(up)+"\n") {
				return
			}
		}
	}
}
