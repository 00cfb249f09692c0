package migrations

import (
	"io/fs"
	"strings"
	"testing/fstest"
)

const sqlMigrateUp = "-- +migrate Up\n"

// SQLMigrateFS returns the files of [UpFS], under the same names, with the annotations of
// github.com/rubenv/sql-migrate. They have no Down parts: going down changes only that tool's
// own record.
func SQLMigrateFS() fs.FS {
	files := fstest.MapFS{}
	for name, sql := range upOnly() {
		files[name] = &fstest.MapFile{Data: []byte(sqlMigrateUp + sqlMigrateStatement(sql)), Mode: 0o444}
	}
	return files
}

// SQLMigrateScript returns [UpSQL] as one migration file for github.com/rubenv/sql-migrate,
// without a Down part.
func SQLMigrateScript() string {
	var script strings.Builder
	script.WriteString(sqlMigrateUp)
	for _, sql := range upOnly() {
		script.WriteString(sqlMigrateStatement(sql))
	}
	return script.String()
}

// sqlMigrateStatement keeps sql-migrate from splitting sql at the semicolons in its dollar quotes.
func sqlMigrateStatement(sql string) string {
	return "-- +migrate StatementBegin\n" + sql + "-- +migrate StatementEnd\n"
}
