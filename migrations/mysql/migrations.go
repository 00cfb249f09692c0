// Package mysql holds the SQL that package fencedstore/mysql needs in a database.
package mysql

import (
	"embed"
	"strings"
)

// FS holds the migrations as goose reads them: NNNNN_name.sql at its root, each with an Up and a
// Down part.
//
//go:embed *.sql
var FS embed.FS

// UpSQL returns the Up parts as one script of plain SQL, which may be run again.
func UpSQL() string {
	var script strings.Builder
	entries, _ := FS.ReadDir(".") // embedded files can always be read
	for _, entry := range entries {
		data, _ := FS.ReadFile(entry.Name())
		_, up, _ := strings.Cut(string(data), "-- +goose Up\n")
		up, _, _ = strings.Cut(up, "-- +goose Down\n")
		script.WriteString(strings.TrimSpace(up) + "\n")
	}
	return script.String()
}
