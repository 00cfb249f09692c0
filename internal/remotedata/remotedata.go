// Package remotedata finds out whether a Postgres database can keep data on other servers.
package remotedata

// Warning says that a Postgres database can have data on another server than its marks.
type Warning = struct{ Name, Text, Advice string }

const (
	lateCommit = ", and a claim does not wait for another server's commit, so a fault there can lose an update"
	remedy     = `under a lock, use only local tables, or read rows with FOR UPDATE; see "Citus and foreign tables" in docs/postgres.md`
)

// remoteChecks have a query each, because a role may be able to read only one of the catalogues.
var remoteChecks = []struct{ name, cause, query string }{
	{"citus", "the database has Citus", "select exists (select from pg_catalog.pg_extension where extname = 'citus')"},
	{"foreign", "the database has foreign tables", "select exists (select from pg_catalog.pg_foreign_table)"},
}

// Find returns the warnings for a Postgres database. queryRow runs a query, and scans its
// one value. A query that fails gives no warning, because most databases have no remote data.
func Find(queryRow func(query string, found *bool) error) []Warning {
	var warnings []Warning
	for _, check := range remoteChecks {
		var found bool
		if err := queryRow(check.query, &found); err == nil && found {
			warnings = append(warnings, Warning{Name: check.name, Text: check.cause + lateCommit, Advice: remedy})
		}
	}
	return warnings
}
